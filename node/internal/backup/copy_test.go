package backup

import (
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quorate/quorate/node/internal/diagnosis"
)

// A copier that is alive and reports no error still counts as stalled if writes are not copied.
func TestStalledCopierIsDetected(t *testing.T) {
	zero := time.Now()
	members := []diagnosis.Member{{ID: "copier", Role: "voter", Gossip: "alive"}}
	for name, tt := range map[string]struct {
		revision, copied func(minute int64) int64
		claims, reports  int64 // the first minute; 0 if never
	}{
		"an empty store":    {func(int64) int64 { return 1 }, func(int64) int64 { return 0 }, 0, 0},
		"idle":              {func(int64) int64 { return 9 }, func(int64) int64 { return 9 }, 0, 0},
		"copied each hour":  {func(m int64) int64 { return m + 2 }, func(m int64) int64 { return m / 60 * 60 }, 0, 0},
		"one write is left": {func(int64) int64 { return 10 }, func(int64) int64 { return 9 }, 121, 181},
		"the copies stop":   {func(m int64) int64 { return m + 2 }, func(m int64) int64 { return min(m, 62) + 2 }, 184, 244},
	} {
		c := copier{snapshotInterval: time.Hour, role: observation{at: zero}}
		var claims, reports int64
		for minute := range int64(3000) {
			now := zero.Add(time.Duration(minute) * time.Minute)
			c.backlog = c.backlog.observe(tt.revision(minute), tt.copied(minute), now, c.snapshotInterval)
			if claims == 0 && decideAction("self", "copier", true, c.isStalled(now), members) == actionClaim {
				claims = minute
			}
			if ps := c.problems(now); reports == 0 && len(ps) == 1 && ps[0].Code == "snapshot-copy-old" {
				reports = minute
			}
			if fresh := (copier{snapshotInterval: c.snapshotInterval, backlog: c.backlog, role: observation{at: now}}); fresh.isStalled(now) {
				t.Fatalf("%s: a new copier gets no time", name)
			}
		}
		if claims != tt.claims || reports != tt.reports || len(c.backlog) > maxObservations {
			t.Errorf("%s: the role is claimed at minute %d, the problem comes at %d, and the backlog has %d", name, claims, reports, len(c.backlog))
		}
	}
}

// Updating the watermark is a write. It must not trigger another copy, or an idle cluster would never quiesce.
func TestWatermark(t *testing.T) {
	for value, want := range map[string]int64{"9": 10, "7": 7, "10": 0, "999": 0, "x": 0} {
		if got := parseWatermark(&mvccpb.KeyValue{Value: []byte(value), ModRevision: 10}).coveredRevision(); got != want {
			t.Errorf("the mark %s at revision 10 covers %d, want %d", value, got, want)
		}
	}
}

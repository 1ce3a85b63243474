package topiclog

import (
	"os"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wallclock"
)

func batchAt(key string, rev int64, at time.Time) *mvccpb.KeyValue {
	return &mvccpb.KeyValue{Key: []byte(key), CreateRevision: rev, ModRevision: rev, Value: []byte(Encode(at, Entry{Value: []byte("1")}))}
}

// countRetained returns how many messages a reader gets at that time, and how many a trim leaves.
func countRetained(l Log, now time.Time) (read, left int) {
	for _, m := range all(l, Start{Now: now}) {
		if !m.IsExpired(now) {
			read++
		}
	}
	return read, len(l.Batches) - l.Excess(Defaults(), now)
}

// The wall clock of this process really jumps by a year. That drops nothing, and a week still does.
func TestClockJumps(t *testing.T) {
	if err := wallclock.Supported(); err != nil {
		t.Skip(err)
	}
	wall, err := wallclock.Open(os.Getpid())
	if err != nil {
		t.Skip(err)
	}
	defer wall.Close()
	const week = 7 * 24 * time.Hour
	before := time.Now()
	l := New([]*mvccpb.KeyValue{batchAt("m1", 1, before)}, 0, before)
	l.Apply([]*clientv3.Event{{Kv: batchAt("m2", 2, before)}}, 0, time.Now())
	if err := wall.Set(52*week, wallclock.Always); err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	if err := wall.Set(0, wallclock.Always); err != nil || now.Unix()-before.Unix() < int64(week.Seconds()) {
		t.Fatalf("the clock went from %v to %v: %v", before, now, err)
	}
	if read, left := countRetained(l, now); read != 2 || left != 2 {
		t.Errorf("after the jump, %d of 2 messages are read, and %d are retained", read, left)
	}
	if read, left := countRetained(l, now.Add(week+time.Second)); read != 0 || left != 0 {
		t.Errorf("a week later, %d messages are read, and %d are retained", read, left)
	}
}

// A publisher's fast clock retains no message forever, and a slow one drops none whose arrival was observed.
func TestPublishersClock(t *testing.T) {
	now := time.Now()
	l := New([]*mvccpb.KeyValue{batchAt("m1", 1, now.AddDate(1, 0, 0))}, 0, now)
	l.Apply([]*clientv3.Event{{Kv: batchAt("m2", 2, time.Unix(60, 0))}}, 0, now.Add(48*time.Hour))
	for days, want := range map[time.Duration]int{6: 2, 8: 1, 10: 0} {
		if read, left := countRetained(l, now.Add(days*24*time.Hour)); read != want || left != want {
			t.Errorf("after %d days, %d messages are read and %d kept, want %d", days, read, left, want)
		}
	}
}

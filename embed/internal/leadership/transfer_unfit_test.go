package leadership

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/tracker"
)

// statusWithMatch returns the status of leader 1, whose voters have these match indexes.
func statusWithMatch(match ...uint64) raft.Status {
	st := raft.Status{Progress: map[uint64]tracker.Progress{}}
	st.ID, st.Config.Voters[0] = 1, quorum.MajorityConfig{}
	for i, m := range match {
		st.Config.Voters[0][uint64(i+1)] = struct{}{}
		st.Progress[uint64(i+1)] = tracker.Progress{Match: m, State: tracker.StateReplicate}
	}
	return st
}

func TestSlowDiskDetector(t *testing.T) {
	for name, c := range map[string]struct {
		at   func(sample uint64) raft.Status
		slow bool
	}{
		"the leader's sync takes five looks": {func(i uint64) raft.Status { return statusWithMatch(1+i/5, 2+i/5, 2+i/5) }, true},
		"all disks are that slow":            {func(i uint64) raft.Status { return statusWithMatch(1+i/5, 1+i/5, 1+i/5) }, false},
		"only one follower is faster":        {func(i uint64) raft.Status { return statusWithMatch(1+i/5, 2+i/5, 1+i/5) }, false},
		"two of four followers are faster":   {func(i uint64) raft.Status { return statusWithMatch(1+i/5, 2+i/5, 2+i/5, 1, 1) }, false},
		"the leader trails, and keeps going": {func(i uint64) raft.Status { return statusWithMatch(1+i, 2+i, 2+i) }, false},
		"a sole voter":                       {func(i uint64) raft.Status { return statusWithMatch(1) }, false},
	} {
		var s slowDiskDetector
		slow := false
		for i := range uint64(100) {
			slow = s.observe(c.at(i)) || slow
		}
		if slow != c.slow {
			t.Errorf("%s: slow is %v", name, slow)
		}
	}
}

func TestCooldownDoubles(t *testing.T) {
	var p cooldown
	var got []time.Duration
	now := time.Unix(1e9, 0)
	for range 7 {
		p = p.next(now, time.Second)
		got, now = append(got, p.length/time.Second), p.until
	}
	got = append(got, p.next(now.Add(time.Hour), time.Second).length/time.Second)
	if want := []time.Duration{30, 60, 120, 240, 480, 960, 960, 30}; !slices.Equal(got, want) {
		t.Errorf("cooldowns of %d s, want %d", got, want)
	}
}

func TestIdleLeaderIsSampledLessOften(t *testing.T) {
	for name, active := range map[string]raft.Status{
		"an entry is stored":      statusWithMatch(2, 2, 2),
		"the leader's sync hangs": statusWithMatch(1, 2, 2),
	} {
		var d slowDiskDetector
		for range 3 * slowScore {
			d.observe(statusWithMatch(1, 1, 1))
		}
		if got := d.interval(time.Second); got != time.Second {
			t.Fatalf("idle: interval is %v", got)
		}
		for i := range 2 * slowScore {
			d.observe(active)
			if got := d.interval(time.Second); got != 100*time.Millisecond {
				t.Fatalf("%s: interval is %v after sample %d", name, got, i)
			}
		}
	}
}

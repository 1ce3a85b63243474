package maintenance

import (
	"math/rand/v2"
	"testing"
	"time"
)

var epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func at(d time.Duration) time.Time { return epoch.Add(d) }

func TestCompactorDecides(t *testing.T) {
	const quota = 1000
	// grow feeds one sample a second for n seconds; the revision grows by 10 a second.
	grow := func(c *compactPolicy, n int, inUse int64, leader bool) (compactions []int64) {
		for s := range n {
			if r := c.decide(storeSample{at: at(time.Duration(s) * time.Second), rev: int64(10 * s), inUse: inUse, quota: quota, leader: leader}); r != 0 {
				compactions = append(compactions, r)
			}
		}
		return compactions
	}
	for _, tt := range []struct {
		name   string
		inUse  int64
		leader bool
		still  bool // no writes after the growth
		n      int
		want   int // compactions
	}{
		{"leader", 0, true, false, 61, 4},           // at 31, 41, 51 s …
		{"follower", 0, false, false, 300, 0},       //
		{"young", 0, true, false, 30, 0},            // nothing is older than the history
		{"at an eighth", 125, true, false, 61, 4},   //
		{"past an eighth", 126, true, false, 61, 5}, // once after five seconds; it frees nothing, so then as usual
		{"nearly full", 990, true, false, 30, 5},    // every five seconds
	} {
		t.Run(tt.name, func(t *testing.T) {
			var c compactPolicy
			if got := grow(&c, tt.n, tt.inUse, tt.leader); len(got) != tt.want && len(got) != tt.want-1 {
				t.Errorf("compacted at %v, want %d times", got, tt.want)
			}
		})
	}
}

// Only history, which a compaction frees, raises the frequency. A large database is compacted less often.
func TestCompactorUnderPressure(t *testing.T) {
	for _, tt := range []struct {
		live, grows int64 // MiB, and MiB a second
		want        [2]int
	}{
		{1, 0, [2]int{26, 30}},    // every 10 s
		{300, 0, [2]int{3, 5}},    // every 75 s
		{400, 0, [2]int{55, 60}},  // nearly full: every 5 s
		{1, 20, [2]int{60, 150}},  // the quota would be full in 25 s
		{400, 5, [2]int{60, 150}}, // in 20 s
	} {
		const quota = 512
		var c compactPolicy
		compactions, history := 0, int64(0)
		for s := range 300 {
			l := storeSample{at: at(time.Duration(s) * time.Second), rev: int64(10 * s), inUse: (tt.live + history) << 20, quota: quota << 20, leader: true}
			history += tt.grows
			if c.decide(l) != 0 {
				compactions++
				history = min(history, tt.grows*int64(pressureRetention/time.Second))
			}
			if tt.live+history >= quota {
				t.Fatalf("%+v: full after %d s", tt, s)
			}
		}
		if compactions < tt.want[0] || compactions > tt.want[1] {
			t.Errorf("%+v: compacted %d times in 300 s", tt, compactions)
		}
	}
}

// A database without a quota is never near it.
func TestCompactorWithoutQuota(t *testing.T) {
	var c compactPolicy
	for s := range 25 {
		if r := c.decide(storeSample{at: at(time.Duration(s) * time.Second), rev: int64(10 * s), inUse: 1 << 30, quota: -1, leader: true}); r != 0 {
			t.Errorf("after %d s it compacts at %d", s, r)
		}
	}
}

func TestCompactorSkipsWhenNothingMoved(t *testing.T) {
	var c compactPolicy
	n := 0
	for s := range 600 {
		if c.decide(storeSample{at: at(time.Duration(s) * time.Second), rev: 5, quota: 1000, leader: true}) != 0 {
			n++
		}
	}
	if n != 1 {
		t.Errorf("compacted %d times at one revision, want once", n)
	}
}

// A failed compaction is retried, even without a new write.
func TestCompactorRetries(t *testing.T) {
	var c compactPolicy
	l := storeSample{at: epoch, rev: 5, quota: 1000, leader: true}
	c.decide(l)
	for n := range 3 {
		l.at = l.at.Add(time.Minute)
		if r := c.decide(l); r != 5 {
			t.Fatalf("after %d failures it compacts at %d, want 5", n, r)
		}
		c.recordFailure()
	}
}

func TestCompactorNewLeaderKnowsThePast(t *testing.T) {
	var c compactPolicy
	for s := range 60 {
		c.decide(storeSample{at: at(time.Duration(s) * time.Second), rev: int64(s), quota: 1000})
	}
	if got := c.decide(storeSample{at: at(60 * time.Second), rev: 60, quota: 1000, leader: true}); got != 30 {
		t.Errorf("new leader compacts at %d, want 30", got)
	}
}

// For any input, the promised history is retained, the target only grows, and memory is bounded.
func TestCompactorKeepsHistory(t *testing.T) {
	for seed := range uint64(40) {
		r := rand.New(rand.NewPCG(seed, 1))
		var c compactPolicy
		var past []revisionAt
		now := epoch
		rev := int64(1)
		lastTarget := int64(0)
		for range 2000 {
			now = now.Add(time.Duration(r.IntN(3000)) * time.Millisecond)
			if r.IntN(3) > 0 {
				rev += int64(r.IntN(50))
			}
			past = append(past, revisionAt{now, rev})
			l := storeSample{at: now, rev: rev, quota: 1000, inUse: int64(r.IntN(500)), leader: r.IntN(10) > 0}
			target := c.decide(l)
			if len(c.seen) > 64 && now.Sub(c.seen[1].at) > historyRetention {
				t.Fatal("obsolete samples are retained")
			}
			if target == 0 {
				continue
			}
			if !l.leader {
				t.Fatal("a follower compacts")
			}
			if target <= lastTarget {
				t.Fatalf("target %d after %d", target, lastTarget)
			}
			lastTarget = target
			keep := historyRetention
			if l.inUse > l.quota/8 {
				keep = pressureRetention
			}
			var then int64 // the revision when the promised history began
			for _, p := range past {
				if !p.at.After(now.Add(-keep)) {
					then = p.rev
				}
			}
			if target > then {
				t.Fatalf("seed %d: compacts at %d, but %v ago the store was at %d", seed, target, keep, then)
			}
		}
	}
}

// A follower learns from the leader's compactions what is live. So it keeps 30 s once it leads.
func TestCompactorNewLeaderKeepsHistory(t *testing.T) {
	var c compactPolicy
	for s := range 60 {
		c.decide(storeSample{at: at(time.Duration(s) * time.Second), rev: int64(s), compactRev: int64(s / 10), inUse: 300, quota: 1000})
	}
	if got := c.decide(storeSample{at: at(60 * time.Second), rev: 60, compactRev: 5, inUse: 300, quota: 1000, leader: true}); got != 30 {
		t.Errorf("the new leader compacts at %d, want 30", got)
	}
}

func TestCompactorKeepsHistoryForApplications(t *testing.T) {
	for name, tt := range map[string]struct {
		pace, grows, removed int64 // revisions and bytes a second
		second, want         int64 // of the first compaction, or of the one that reaches the removal
	}{
		"quiet":                 {pace: 1, second: 3600, want: 1800},
		"many revisions":        {pace: 1000, second: 200, want: 100_000},
		"never the last 30 s":   {pace: 5000, second: 40, want: 50_000},
		"an eighth of the room": {pace: 10, grows: 1000, second: 126, want: 630},
		"over half":             {pace: 10, grows: 30_000, second: 17, want: 120},
		"one was removed":       {pace: 1, removed: 100, second: 130, want: 100},
	} {
		var c compactPolicy
		l := storeSample{compactRev: -1, quota: 1_000_000, leader: true, hasApps: true}
		for s := int64(0); s <= tt.second; s++ {
			l.at = at(time.Duration(s) * time.Second)
			l.rev = s * tt.pace
			l.inUse = s * tt.grows
			if l.rev >= tt.removed {
				l.appRemovedRev = tt.removed
			}
			got := c.decide(l)
			if (s == tt.second && got != tt.want) || (s < tt.second && got != 0 && l.appRemovedRev == 0) {
				t.Errorf("%s: after %d s it compacts at %d, want %d after %d s", name, s, got, tt.want, tt.second)
				break
			}
		}
	}
}

// Compacting a small history is deferred for minutes, unless something makes it urgent.
func TestCompactorDefersSmallHistory(t *testing.T) {
	const soon, late = 30 * time.Second, 9 * time.Minute
	for _, tt := range []struct {
		name   string
		change func(*storeSample)
		want   time.Duration
	}{
		{"little", func(*storeSample) {}, late},
		{"no quota", func(l *storeSample) { l.quota = -1 }, late},
		{"many revisions", func(l *storeSample) { l.rev += smallHistoryRevisions }, soon},
		{"many bytes", func(l *storeSample) { l.inUse += l.rev * smallHistoryBytes / 16 }, soon},
		{"over half of the quota", func(l *storeSample) { l.inUse = 257 << 20 }, soon},
		{"a full disk", func(l *storeSample) { l.disksHaveSpace = false }, soon},
		{"a removed application", func(l *storeSample) { l.appRemovedRev = 3 }, soon},
		{"history from before the start", func(l *storeSample) { l.compactRev = 2 }, soon},
	} {
		var c compactPolicy
		var after time.Duration
		for s := int64(0); s < 700 && after == 0; s++ {
			l := storeSample{at: at(time.Duration(s) * time.Second), rev: 5 + s, inUse: 1 << 20, quota: 512 << 20, leader: true, disksHaveSpace: true}
			l.compactRev = min(s+1, 2) // a compaction ends in the first second
			tt.change(&l)
			if c.decide(l) != 0 {
				after = l.at.Sub(epoch)
			}
		}
		if after < tt.want || after > tt.want+time.Second {
			t.Errorf("%s: compacted after %v, want %v", tt.name, after, tt.want)
		}
	}
}

package schedule_test

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

var clockOf = map[string]time.Duration{"a": -5 * time.Second, "b": 0, "c": 5 * time.Second}

// Three processes have ten seconds of clock skew, and one is killed about once a minute. Every slot starts, none
// completes twice, and with Once none starts twice.
func TestSlots(t *testing.T) {
	testenv.Long(t)
	for name, once := range map[string]bool{"again": false, "once": true} {
		t.Run(name, func(t *testing.T) {
			nodetest.Virtual(t, *seeds, func(t *testing.T, v *nodetest.VirtualNode) { testSlots(t, v, once) })
		})
	}
}

func testSlots(t *testing.T, v *nodetest.VirtualNode, once bool) {
	const period, slots = 20 * time.Second, 50
	r := rand.New(rand.NewPCG(uint64(v.Seed()), 1))
	s := &site{t: t, v: v}
	s.took = func() time.Duration {
		s.mu.Lock()
		defer s.mu.Unlock()
		return time.Duration(r.IntN(8000)) * time.Millisecond
	}
	start := func(name string) {
		s.start(name, schedule.Every(period), skewedClock(clockOf[name]), schedule.Options{Once: once, TTL: recipes.MinTTL})
	}
	for name := range clockOf {
		start(name)
	}
	began := time.Now()
	for time.Since(began) < slots*period {
		time.Sleep(time.Duration(20+v.Rand().IntN(80)) * time.Second)
		name := []string{"a", "b", "c"}[v.Rand().IntN(3)]
		v.Process(name).Crash()
		time.Sleep(time.Duration(v.Rand().IntN(10000)) * time.Millisecond)
		start(name)
	}
	end := time.Now()
	s.stop("a", "b", "c")
	s.checkGuarantees(began.Add(2*period), end.Add(-3*period), period, once)
}

// checkGuarantees verifies the guarantees for the slots between two times.
func (s *site) checkGuarantees(from, to time.Time, period time.Duration, once bool) {
	begun, ended := map[int64]int{}, map[int64]int{}
	newest := time.Time{}
	for _, x := range s.runs {
		begun[x.slot.Unix()]++
		if x.ended {
			ended[x.slot.Unix()]++
		}
		if x.slot.Before(newest) {
			s.t.Errorf("the slot of %v was begun after that of %v", x.slot, newest)
		}
		newest = x.slot
	}
	all, missed, twice := 0, 0, 0
	for slot := from.Truncate(period); slot.Before(to); slot = slot.Add(period) {
		all++
		switch u := slot.Unix(); {
		case begun[u] == 0:
			missed++
			s.t.Errorf("the slot of %v was never begun", slot)
		case ended[u] > 1:
			twice++
			s.t.Errorf("the slot of %v ended %d times", slot, ended[u])
		case once && begun[u] > 1:
			s.t.Errorf("the slot of %v was begun %d times", slot, begun[u])
		}
	}
	s.t.Logf("%d slots, %d not begun, %d ended twice", all, missed, twice) // cluster-test's bench adds them up
}

// Without crashes, each slot starts and completes once, despite request and response faults.
func TestFaults(t *testing.T) {
	testenv.Long(t)
	nodetest.Virtual(t, *seeds, func(t *testing.T, v *nodetest.VirtualNode) {
		const period = 10 * time.Second
		s := &site{t: t, v: v, took: func() time.Duration { return time.Second }}
		v.Faults()
		for name, d := range clockOf {
			s.start(name, schedule.Every(period), skewedClock(d))
		}
		began := time.Now()
		time.Sleep(40 * period)
		end := time.Now()
		s.stop("a", "b", "c")
		ended := map[int64]int{}
		for _, x := range s.runs {
			if x.ended {
				ended[x.slot.Unix()]++
			}
		}
		skipped := 0
		for slot := began.Truncate(period).Add(2 * period); slot.Before(end.Add(-3 * period)); slot = slot.Add(period) {
			switch n := ended[slot.Unix()]; {
			case n > 1:
				t.Errorf("the slot of %v ended %d times", slot, n)
			case n == 0:
				skipped++ // a later one took its place
			}
		}
		if skipped > 8 {
			t.Errorf("%d of 35 slots were left out", skipped)
		}
	})
}

// If latency exceeds the slot interval, a later slot is always due. Slots must still run.
func TestSlowResponses(t *testing.T) {
	testenv.Long(t)
	nodetest.Virtual(t, *seeds, func(t *testing.T, v *nodetest.VirtualNode) {
		s := &site{t: t, v: v}
		for _, name := range []string{"a", "b", "c"} {
			s.start(name, schedule.Every(time.Second), time.Now).Faults(nodetest.Faults{Delay: 1, MaxDelay: 1500 * time.Millisecond})
		}
		last, longest := time.Now(), time.Duration(0)
		time.Sleep(5 * time.Minute)
		s.stop("a", "b", "c")
		newest := time.Time{}
		for _, x := range append(s.runs, &run{began: time.Now(), slot: time.Now()}) {
			longest = max(longest, x.began.Sub(last))
			last = x.began
			if x.slot.Before(newest) {
				t.Errorf("the slot of %v was begun after that of %v", x.slot, newest)
			}
			newest = x.slot
		}
		if longest > time.Minute {
			t.Errorf("%d slots were begun, and none for %v", len(s.runs), longest)
		}
	})
}

// Two processes put slots into the queue at the same time, and the older one comes second.
func TestOvertaken(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		s, seen := &site{t: t, v: v}, 0
		minute := time.Now().Truncate(time.Minute).Add(time.Minute)
		s.start("a", schedule.Every(30*time.Second), time.Now)
		sleepUntil(minute.Add(10 * time.Second))
		s.expect("at its time", &seen, minute.Add(-30*time.Second), minute)
		late := struct {
			Slot time.Time `json:"slot"`
		}{minute.Add(-15 * time.Second)}
		q := recipes.NewQueue[any](v, "schedule/report", recipes.QueueOptions{Strict: true})
		if _, err := q.Enqueue(t.Context(), late, recipes.ItemOptions{}); err != nil {
			t.Fatal(err)
		}
		sleepUntil(minute.Add(31 * time.Second))
		s.expect("later", &seen, minute.Add(30*time.Second))
		s.stop("a")
	})
}

// A machine boots with a clock that is 15 minutes ahead, and has the right time half a minute
// later. The job of the other two begins at its time, once. Later that clock is hours behind, and
// brings back no old slot. The same holds where all machines have one name.
func TestOneWrongClock(t *testing.T) {
	testenv.Long(t)
	for _, name := range []string{"", "pi"} {
		nodetest.Virtual(t, *seeds, func(t *testing.T, v *nodetest.VirtualNode) { oneWrongClock(&site{t: t, v: v, name: name}) })
	}
}

func oneWrongClock(s *site) {
	seen := 0
	const period = 20 * time.Minute
	first := time.Now().Truncate(period).Add(period)
	for _, name := range []string{"a", "b"} {
		s.start(name, schedule.Every(period), time.Now)
	}
	sleepUntil(first.Add(10 * time.Minute))
	s.expect("before", &seen, first)
	var off atomic.Int64
	off.Store(int64(15 * time.Minute))
	s.start("c", schedule.Every(period), func() time.Time { return time.Now().Add(time.Duration(off.Load())) })
	time.Sleep(30 * time.Second)
	off.Store(0)
	sleepUntil(first.Add(period - time.Second))
	s.expect("ahead", &seen)
	sleepUntil(first.Add(period + time.Second))
	s.expect("at its time", &seen, first.Add(period))
	off.Store(int64(-8 * time.Hour))
	sleepUntil(first.Add(3*period + time.Second))
	s.expect("behind", &seen, first.Add(2*period), first.Add(3*period))
	s.stop("a", "b", "c")
}

// The clocks of all machines were a year ahead. Once they are right again, so is the schedule.
func TestAllClocksWrong(t *testing.T) {
	testenv.Long(t)
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		s, seen := &site{t: t, v: v}, 0
		hour := time.Now().Truncate(time.Hour).Add(time.Hour)
		var off atomic.Int64
		off.Store(int64(365 * 24 * time.Hour))
		for _, name := range []string{"a", "b"} {
			s.start(name, schedule.Every(time.Hour), func() time.Time { return time.Now().Add(time.Duration(off.Load())) })
		}
		sleepUntil(hour.Add(time.Minute))
		s.expect("a year ahead", &seen, hour.Add(365*24*time.Hour))
		off.Store(0)
		sleepUntil(hour.Add(time.Hour + 10*time.Second))
		s.expect("right again", &seen, hour.Add(time.Hour))
		s.stop("a", "b")
	})
}

// A new or changed schedule has missed nothing. After an outage, only the newest slot is caught up.
func TestMissed(t *testing.T) {
	testenv.Long(t)
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		s, seen := &site{t: t, v: v}, 0
		hour := time.Now().Truncate(time.Hour).Add(time.Hour)
		at := func(h, m int) time.Time { return hour.Add(time.Duration(h*60+m) * time.Minute) }
		restart := func(when schedule.When) {
			s.stop("a")
			s.start("a", when, time.Now)
			time.Sleep(time.Minute)
		}
		sleepUntil(at(1, 30))
		restart(schedule.Every(time.Hour))
		s.expect("new", &seen)
		sleepUntil(at(2, 31))
		s.expect("an hour on", &seen, at(2, 0))
		s.stop("a")
		sleepUntil(at(4, 31))
		restart(schedule.Every(time.Hour))
		s.expect("after an outage", &seen, at(4, 0))
		restart(schedule.Every(time.Hour))
		s.expect("started again", &seen)
		restart(schedule.Every(10 * time.Minute))
		s.expect("other times", &seen)
		sleepUntil(at(4, 41))
		s.expect("other times, later", &seen, at(4, 40))
		s.stop("a")
	})
}

// A clock that jumps back repeats nothing. One that jumps forward catches up only the newest slot. One that was a year
// ahead resumes as soon as it is corrected.
func TestClockIsSet(t *testing.T) {
	testenv.Long(t)
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		s, seen := &site{t: t, v: v}, 0
		var off atomic.Int64
		now := func() time.Time { return time.Now().Add(time.Duration(off.Load())) }
		hour := time.Now().Truncate(time.Hour).Add(time.Hour)
		at := func(m int) time.Time { return hour.Add(time.Duration(m) * time.Minute) }
		sleepUntil(at(0).Add(time.Second))
		s.start("a", schedule.Every(time.Minute), now)
		sleepUntil(at(3).Add(time.Second))
		s.expect("at first", &seen, at(1), at(2), at(3))
		off.Store(int64(-2 * time.Minute))
		sleepUntil(at(5).Add(time.Second))
		s.expect("set back", &seen)
		sleepUntil(at(6).Add(time.Second))
		s.expect("set back, later", &seen, at(4))
		off.Store(int64(time.Hour))
		time.Sleep(15 * time.Second)
		s.expect("set forward", &seen, at(66))
		const year = 365 * 24 * time.Hour
		off.Store(int64(year))
		time.Sleep(15 * time.Second)
		s.expect("a year ahead", &seen, at(6).Add(year))
		off.Store(0)
		sleepUntil(at(8).Add(time.Second))
		s.expect("right again", &seen, at(7), at(8))
		s.stop("a")
	})
}

// Killing a process between two slots does not delay the next slot.
func TestFailover(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		s := &site{t: t, v: v}
		names := []string{"a", "b", "c"}
		for _, name := range names {
			s.start(name, schedule.Every(time.Minute), time.Now)
		}
		slot := time.Now().Truncate(time.Minute).Add(2 * time.Minute)
		for i := range 9 {
			sleepUntil(slot.Add(-2 * time.Second)) // less than the TTL
			v.Process(names[i%3]).Crash()
			sleepUntil(slot.Add(30 * time.Second))
			s.start(names[i%3], schedule.Every(time.Minute), time.Now)
			slot = slot.Add(time.Minute)
		}
		s.stop(names...)
		if len(s.runs) < 9 {
			t.Errorf("%d runs in 9 minutes", len(s.runs))
		}
		for _, x := range s.runs {
			if late := x.began.Sub(x.slot); late > 500*time.Millisecond {
				t.Errorf("the slot of %v began %v late", x.slot, late)
			}
		}
	})
}

// A slot that is due without quorum starts as soon as quorum returns.
func TestNoMajority(t *testing.T) {
	testenv.Long(t)
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		s, seen := &site{t: t, v: v}, 0
		hour := time.Now().Truncate(time.Hour).Add(time.Hour)
		for _, name := range []string{"a", "b"} {
			s.start(name, schedule.Every(time.Hour), time.Now)
		}
		sleepUntil(hour.Add(-time.Second))
		v.LoseLeader(time.Minute)
		sleepUntil(hour.Add(50 * time.Second))
		s.expect("no majority", &seen)
		sleepUntil(hour.Add(2 * time.Minute))
		s.expect("a majority again", &seen, hour)
		s.stop("a", "b")
	})
}

// hourly is due at a minute of each hour.
type hourly int

func (m hourly) Next(t time.Time) time.Time {
	n := t.Truncate(time.Hour).Add(time.Duration(m) * time.Minute)
	if !n.After(t) {
		n = n.Add(time.Hour)
	}
	return n
}

// While two builds with different times run, both times run, also if each has one process.
func TestTwoBuilds(t *testing.T) {
	testenv.Long(t)
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		s, seen := &site{t: t, v: v}, 0
		hour := time.Now().Truncate(time.Hour).Add(time.Hour)
		at := func(m int) time.Time { return hour.Add(time.Duration(m) * time.Minute) }
		sleepUntil(hour)
		s.start("a", hourly(3), time.Now)
		s.start("b", hourly(8), time.Now)
		sleepUntil(at(3).Add(12 * time.Second))
		s.expect("the first build's", &seen, at(3))
		sleepUntil(at(8).Add(12 * time.Second))
		s.expect("the second build's", &seen, at(8))
		sleepUntil(at(64))
		s.expect("an hour later", &seen, at(63))
		s.stop("a", "b")
	})
}

// An older slot is skipped even if the process cannot read which slot ran last.
func TestOvertakenWhileUnreachable(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		hour := time.Now().Truncate(time.Hour).Add(time.Hour)
		p := v.Process("a")
		ctx, stop := context.WithCancel(p.Context())
		var runs atomic.Int64
		var running sync.WaitGroup
		defer running.Wait()
		defer stop()
		running.Go(func() {
			schedule.Run(ctx, p, "report", schedule.Every(time.Hour), func(_ context.Context, j *schedule.Job) error {
				runs.Add(1)
				if j.Slot.Before(hour) {
					t.Errorf("the slot %v was begun after %v", j.Slot, hour)
				}
				return nil
			})
		})
		sleepUntil(hour.Add(10 * time.Second))
		if runs.Load() != 1 {
			t.Fatalf("%d runs in the first hour", runs.Load())
		}
		p.Faults(nodetest.Faults{Error: 0.3, NoLeader: 0.05, MaxNoLeader: 20 * time.Second})
		q := recipes.NewQueue[any](v, "schedule/report", recipes.QueueOptions{Strict: true})
		for i := range 50 {
			late := map[string]time.Time{"slot": hour.Add(-time.Duration(i+1) * time.Second)}
			if _, err := q.Enqueue(t.Context(), late); err != nil {
				t.Fatal(err)
			}
			time.Sleep(20 * time.Second)
		}
		p.Heal()
		time.Sleep(time.Minute)
		if n, err := q.Len(t.Context()); n != 0 || err != nil {
			t.Errorf("%d slots are left in the queue: %v", n, err)
		}
	})
}

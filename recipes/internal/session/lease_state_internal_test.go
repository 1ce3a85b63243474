package session

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

const sec = Instant(time.Second)

func TestLeaseState(t *testing.T) {
	fresh := leaseState{ttl: 10 * time.Second, sent: 100 * sec}
	failing := fresh
	failing.recordFailure(103 * sec)
	failing2 := failing
	failing2.recordFailure(104 * sec)
	over := fresh
	over.markExpired()
	for _, tc := range []struct {
		name  string
		l     leaseState
		now   Instant
		state leaseStatus
		next  Instant
	}{
		{"fresh", fresh, 100 * sec, live, 103*sec + sec/3},
		{"a proof is due", fresh, 104 * sec, live, 103*sec + sec/3},
		{"overdue by half", fresh, 105*sec + 1, suspect, 103*sec + sec/3},
		{"just before the deadline", fresh, 109*sec - 1, suspect, 103*sec + sec/3},
		{"at the deadline", fresh, 109 * sec, lost, 103*sec + sec/3},
		{"failed once", failing, 103 * sec, suspect, 103 * sec},
		{"failed twice", failing2, 104 * sec, suspect, 104*sec + sec/10},
		{"gone on the server", over, 100 * sec, lost, 103*sec + sec/3},
	} {
		if st := tc.l.status(tc.now); st != tc.state {
			t.Errorf("%s: state %v, want %v", tc.name, st, tc.state)
		}
		if n := tc.l.nextRenewal(); n/1000 != tc.next/1000 {
			t.Errorf("%s: next renewal at %v, want %v", tc.name, time.Duration(n), time.Duration(tc.next))
		}
	}
}

func TestMargin(t *testing.T) {
	for ttl, want := range map[time.Duration]time.Duration{
		500 * time.Millisecond: 62500 * time.Microsecond, time.Second: 125 * time.Millisecond,
		2 * time.Second: 250 * time.Millisecond, 10 * time.Second: time.Second, time.Minute: 6 * time.Second,
	} {
		if m := (leaseState{ttl: ttl}).margin(); m != want {
			t.Errorf("TTL %v: margin %v, want %v", ttl, m, want)
		}
	}
}

func TestQuorumCheck(t *testing.T) {
	const ttl = 10 * time.Second
	for _, tc := range []struct {
		name    string
		arrived Instant
		p       quorumCheck
		counts  bool
		state   leaseStatus // at arrived
		until   Instant     // afterwards
	}{
		{"same term", 104 * sec, quorumCheck{103 * sec, ttl, 7, 7}, true, live, 112 * sec},
		{"the deadline counts from the sending", 106 * sec, quorumCheck{103 * sec, ttl, 7, 7}, true, live, 112 * sec},
		{"a leader elected since", 104 * sec, quorumCheck{103 * sec, ttl, 7, 8}, true, live, 112 * sec},
		{"a deposed leader's keep-alive", 104 * sec, quorumCheck{103 * sec, ttl, 8, 7}, false, suspect, 109 * sec},
		{"no term in the keep-alive", 104 * sec, quorumCheck{103 * sec, ttl, 8, 0}, false, suspect, 109 * sec},
		{"after the deadline", 109 * sec, quorumCheck{103 * sec, ttl, 7, 7}, false, lost, 109 * sec},
		{"older than the last", 104 * sec, quorumCheck{99 * sec, ttl, 7, 7}, true, live, 109 * sec},
		{"the server gives more", 104 * sec, quorumCheck{103 * sec, 20 * time.Second, 7, 7}, true, live, 121 * sec},
	} {
		l := leaseState{ttl: ttl, sent: 100 * sec}
		if err := l.recordRenewal(tc.arrived, tc.p); (err == nil) != tc.counts {
			t.Errorf("%s: %v", tc.name, err)
		}
		if st := l.status(tc.arrived); st != tc.state || l.deadline() != tc.until {
			t.Errorf("%s: state %v until %v, want %v until %v", tc.name, st, time.Duration(l.deadline()), tc.state, time.Duration(tc.until))
		}
	}
	late := leaseState{ttl: ttl, sent: 100 * sec}
	late.recordFailure(110 * sec)
	if err := late.recordRenewal(111*sec, quorumCheck{110 * sec, ttl, 7, 7}); err == nil || late.status(111*sec) != lost {
		t.Error("a lost session came back")
	}
}

// During a suspend Go's monotonic clock and timers stop, but the lease keeps expiring. The wall clock reveals the
// suspend, unless it is stepped back at the same time.
func TestSuspend(t *testing.T) {
	t.Run("seen at once", func(t *testing.T) { testSuspend(t, time.Nanosecond, 1) })
	t.Run("wall clock set back", func(t *testing.T) { testSuspend(t, sampleTTL, 0) })
}

// testSuspend reads the clock a given time after each suspend. The wall clock advances by a given multiple of the
// suspend.
func testSuspend(t *testing.T, later time.Duration, wallFactor int64) {
	synctest.Test(t, func(t *testing.T) {
		var slept time.Duration
		suspend := func(total time.Duration) {
			slept = total
			time.Sleep(later) // what runs afterwards runs later
		}
		clk := NewClock(func() time.Duration { return time.Hour + slept })
		clk.wall = func(t time.Time) int64 { return t.UnixNano() + wallFactor*int64(slept) }
		notified := 0
		s := newSession(clk, 1, leaseState{ttl: 10 * time.Second, sent: clk.Now()}, func() { notified++ }, func() {})
		deadline := clk.Time(s.snapshot().deadline())
		time.Sleep(2 * time.Second)
		if !s.Alive() || !s.IsLive() || time.Until(deadline) != 7*time.Second {
			t.Fatalf("alive %v, state %v, %v left", s.Alive(), s.status(), time.Until(deadline))
		}
		suspend(5 * time.Millisecond) // the noise of two system calls
		if left := time.Until(clk.Time(s.snapshot().deadline())); left != 7*time.Second-later {
			t.Fatalf("%v left", left)
		}
		suspend(3100 * time.Millisecond)
		if left := time.Until(clk.Time(s.snapshot().deadline())); !s.Alive() || s.status() != suspect || left != 3900*time.Millisecond-2*later {
			t.Fatalf("alive %v, state %v, %v left", s.Alive(), s.status(), left)
		}
		suspend(7 * time.Second)
		// No timer has fired, so only the clock reveals the loss.
		if s.Alive() {
			t.Fatal("alive on the first call after a suspend past the deadline")
		}
		if s.status() != lost || notified == 0 || !errors.Is(s.cause, errDeadline) {
			t.Fatalf("state %v, why %v", s.status(), s.cause)
		}
		<-s.Context.Done()
	})
}

func TestSuspendedOfThisSystem(t *testing.T) {
	for range 1000 {
		before := suspended()
		if d := suspended() - before; d < -maxSampleError || d > maxSampleError {
			t.Fatalf("two readings differ by %v", d)
		}
	}
}

package session

import (
	"sync/atomic"
	"time"
)

// An Instant is the time since the Clock was created, including system suspend. Deadlines are instants, so setting the
// wall clock does not affect them.
type Instant time.Duration

// MaxDuration caps longer durations. Adding it to the current time cannot overflow an Instant, and etcd grants no lease
// of three times that length.
const MaxDuration = 100 * 365 * 24 * time.Hour

// Clock is a monotonic clock that includes system suspend. Go's monotonic clock stops during a suspend, but leases on
// the server keep running.
type Clock struct {
	base            time.Time
	suspended       func() time.Duration // total sleep since boot
	suspendedAtBase time.Duration

	wall       func(time.Time) int64       // the wall clock, in Unix ns; for tests
	lastSample atomic.Pointer[sleepSample] // the latest reading of suspended
}

// A sleepSample caches a reading of suspended, which takes several system calls.
type sleepSample struct {
	elapsed    time.Duration // since base
	wallOffset time.Duration // the wall clock minus elapsed
	slept      time.Duration
}

// maxSampleError bounds the error of Clock.suspended, whose thread may be descheduled between two system calls.
// leaseState.margin covers it.
const maxSampleError = 10 * time.Millisecond

// sampleTTL is how long a sleepSample may be reused, and bounds the error of doing so. leaseState.margin covers that
// too.
const sampleTTL = 2 * time.Millisecond

// NewClock returns a clock that starts now. suspended returns the total suspend time since boot.
func NewClock(suspended func() time.Duration) *Clock {
	return &Clock{base: time.Now(), suspended: suspended, suspendedAtBase: suspended(), wall: time.Time.UnixNano}
}

// Now returns the time at one moment of the call. If the machine sleeps after that moment, the next
// reading counts the sleep, as if it had come after the call.
func (c *Clock) Now() Instant {
	t := time.Now()
	return Instant(t.Sub(c.base) + c.slept(t))
}

// Time converts i to a time.Time. The result moves back when the machine sleeps.
func (c *Clock) Time(i Instant) time.Time {
	return c.base.Add(time.Duration(i) - c.slept(time.Now()))
}

// slept returns how long the machine has slept between base and t. The kernel advances the wall clock after each
// suspend, before any process runs. So the cached sample is valid while the offset between the two clocks is unchanged.
// It is trusted only briefly, since the wall clock may be set back by as much as the machine slept.
func (c *Clock) slept(t time.Time) time.Duration {
	elapsed := t.Sub(c.base)
	wallOffset := time.Duration(c.wall(t)) - elapsed
	if l := c.lastSample.Load(); l != nil && (elapsed-l.elapsed).Abs() < sampleTTL && (wallOffset-l.wallOffset).Abs() < sampleTTL {
		return l.slept
	}
	slept := c.suspended() - c.suspendedAtBase
	if slept < maxSampleError {
		slept = 0
	}
	c.lastSample.Store(&sleepSample{elapsed, wallOffset, slept})
	return slept
}

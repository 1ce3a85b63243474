package session

import (
	"sync/atomic"
	"time"
)

// An Instant is the time since the client's clock was made, including the time that the machine
// slept. Deadlines are instants, never dates: setting the wall clock changes nothing.
type Instant time.Duration

// MaxDuration replaces every longer span, such as "for ever". Sums of it and the present still fit
// into an Instant, and etcd grants no lease of three times that length.
const MaxDuration = 100 * 365 * 24 * time.Hour

// Clock is the one source of time. Go's monotonic clock stands still while the machine sleeps,
// but leases on the server go on. So the clock adds the time slept.
type Clock struct {
	base            time.Time
	suspended       func() time.Duration // total sleep since boot
	suspendedAtBase time.Duration        // suspended at base

	wall       func(time.Time) int64       // the wall clock, in Unix ns; for tests
	lastSample atomic.Pointer[sleepSample] // the latest reading of suspended
}

// A sleepSample is a cached reading of suspended, which takes several system calls.
type sleepSample struct {
	elapsed    time.Duration // since base
	wallOffset time.Duration // the wall clock less ran
	slept      time.Duration
}

// maxSampleError is the largest measuring error of Clock.suspended, which returns how long the machine has slept. That
// function reads two clocks by two system calls, and the thread may be descheduled in between. The safety margin of a
// lease (life.margin) covers this error.
const maxSampleError = 10 * time.Millisecond

// sampleTTL is how long later readings may reuse a look. It is also the largest error of these
// readings, and life.margin covers both.
const sampleTTL = 2 * time.Millisecond

func NewClock(suspended func() time.Duration) *Clock {
	return &Clock{base: time.Now(), suspended: suspended, suspendedAtBase: suspended(), wall: time.Time.UnixNano}
}

// Now returns the time at one moment of the call. If the machine sleeps after that moment, the next
// reading counts the sleep, as if it had come after the call.
func (c *Clock) Now() Instant {
	t := time.Now()
	return Instant(t.Sub(c.base) + c.slept(t))
}

// Time converts i for people and timers. The result moves back when the machine sleeps.
func (c *Clock) Time(i Instant) time.Time {
	return c.base.Add(time.Duration(i) - c.slept(time.Now()))
}

// slept returns how long the machine has slept since base, at the reading t. The kernel moves the wall clock on by each
// sleep, before any process runs again. So there was no new sleep while the two clocks differ by as much as in the
// cached reading. That reading is trusted for a moment only, since somebody may set the wall clock back by as much as
// the machine slept.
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

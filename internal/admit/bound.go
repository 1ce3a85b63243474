// Package admit limits how much work may be under way at once, so that overload leads to quick refusals and not to a
// backlog. An etcd member uses the package to limit writes. A client uses it to limit its requests for locks.
package admit

import (
	"context"
	"time"
)

// Least and Most are the minimum and the maximum of a Bound's limit, in permits.
const (
	MinPermits = 16
	MaxPermits = 1024
)

// A AdaptiveLimit is an adaptive concurrency limit. A call holds permits while it runs, and gets them from a [WaitQueue].
// Several wait queues may share one Bound. Each of these queues may hand out the full limit of permits. A quick answer
// to a call raises the limit, if other calls are waiting. A late answer halves the limit.
//
// A fixed limit does not work. For example, 128 concurrent writes are half a minute of work for a member that is
// starved of resources, but too few to keep a healthy member busy.
type AdaptiveLimit struct {
	// Scale is the reference for judging latencies, such as raft's election timeout. An answer is quick if it takes
	// less than Scale/4, and late if it takes more than Scale/2. Both thresholds rise if calls are slow even under
	// light load.
	Scale time.Duration

	pinned      bool          // the limit is pinned at its minimum; see Hold
	inUse       int           // permits in use, summed over all wait queues
	extra       int           // the present limit minus Least
	baseLatency time.Duration // the average latency of calls that ran under light load
	halvedAt    time.Time     // when the limit was last halved; calls that began earlier no longer change the limit
}

// Permits returns the present limit: how many permits each wait queue may hand out.
func (l *AdaptiveLimit) Permits() int { return MinPermits + l.extra }

// PinToMin(true) pins the limit at Least, until Hold(false) is called. Use it when answers are quick although a backlog
// grows elsewhere, such as on another member.
func (l *AdaptiveLimit) PinToMin(pinned bool) {
	l.pinned = pinned
	if pinned {
		l.extra = 0
	}
}

// The method fastThreshold returns the latency below which an answer may raise the concurrency limit. This threshold rises with
// b.base (the latency under light load), because on a slow disk even a single write takes long.
//
// The threshold is capped at three quarters of Scale. Without the cap, the backlog of writes could grow too long. Lease
// renewals wait behind that backlog, and would fail.
func (l *AdaptiveLimit) fastThreshold() time.Duration {
	return min(max(l.Scale/4, l.baseLatency*3/2), l.Scale*3/4)
}

// slowThreshold returns the latency above which the limit is halved.
func (l *AdaptiveLimit) slowThreshold() time.Duration { return max(l.Scale/2, l.fastThreshold()*3/2) }

// The method observe adapts the limit to the latency of one call. The call holds the Pass p, and was answered at the time
// "at". The argument "wanted" is true if other calls are waiting for permits.
func (l *AdaptiveLimit) observe(g Grant, finished time.Time, contended bool) {
	latency := finished.Sub(g.start)
	switch {
	case g.start.Before(l.halvedAt):
	case latency > l.slowThreshold():
		l.extra = max(0, l.Permits()/2-MinPermits)
		l.halvedAt = finished
	case latency < l.fastThreshold() && contended && !l.pinned:
		l.extra = min(l.extra+g.permits, MaxPermits-MinPermits)
	}
	if g.lightLoad {
		l.baseLatency += (latency - l.baseLatency) / 8
	}
}

// The method estimateWait estimates how long a new call would queue for its permits. The argument "ahead" is the total number
// of permits that the calls before it need. The argument "each" is the latency of one call.
func (l *AdaptiveLimit) estimateWait(ahead int, latency time.Duration) time.Duration {
	permits := l.Permits()
	if latency < l.fastThreshold()/2 && !l.pinned { // such quick answers will soon raise the limit, so do not refuse a short burst
		permits = MaxPermits
	}
	return latency * time.Duration(ahead) / time.Duration(permits)
}

// MaxWait returns how long a call may wait for its permits: half of the call's timeout. The other half remains for the
// call itself. The call's timeout is the given duration, or the time until ctx's deadline if that is shorter.
func MaxWait(ctx context.Context, timeout time.Duration) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline))
	}
	return timeout / 2
}

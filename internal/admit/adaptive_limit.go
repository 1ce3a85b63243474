// Package admit limits work in flight, so that overload leads to fast rejections and not to a backlog. An etcd member
// uses it to limit writes, and a client to limit its lock requests.
package admit

import (
	"context"
	"time"
)

// The range of an AdaptiveLimit.
const (
	MinPermits = 16
	MaxPermits = 1024
)

// An AdaptiveLimit is a concurrency limit that follows latency. A fast call raises it if others are waiting, and a slow
// call halves it. Calls get their permits from a [WaitQueue]. Several queues may share one limit, and each may grant
// all of it.
//
// A fixed limit does not work. For example, 128 concurrent writes are half a minute of work for a member that is
// starved of resources, but too few to keep a healthy member busy.
type AdaptiveLimit struct {
	// Scale is the reference latency, such as raft's election timeout. A call is fast below Scale/4, and slow above
	// Scale/2. Both thresholds rise if calls are slow even under light load.
	Scale time.Duration

	pinned      bool          // see PinToMin
	inUse       int           // permits, summed over all wait queues
	extra       int           // the current limit minus MinPermits
	baseLatency time.Duration // the average under light load
	halvedAt    time.Time     // calls that started earlier no longer change the limit
}

// Permits returns the current limit of each wait queue.
func (l *AdaptiveLimit) Permits() int { return MinPermits + l.extra }

// PinToMin holds the limit at MinPermits while pinned is true. Use it when calls are fast although a backlog grows
// elsewhere, such as on another member.
func (l *AdaptiveLimit) PinToMin(pinned bool) {
	l.pinned = pinned
	if pinned {
		l.extra = 0
	}
}

// fastThreshold returns the latency below which a call may raise the limit. It rises with the base latency, because on
// a slow disk even a single write takes long. It is capped, because lease renewals would fail behind a longer backlog.
func (l *AdaptiveLimit) fastThreshold() time.Duration {
	return min(max(l.Scale/4, l.baseLatency*3/2), l.Scale*3/4)
}

// slowThreshold returns the latency above which the limit is halved.
func (l *AdaptiveLimit) slowThreshold() time.Duration { return max(l.Scale/2, l.fastThreshold()*3/2) }

// observe adapts the limit to the latency of one call. contended is true if other calls are waiting for permits.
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

// estimateWait returns how long a new call would queue behind calls that need ahead permits in total.
func (l *AdaptiveLimit) estimateWait(ahead int, latency time.Duration) time.Duration {
	permits := l.Permits()
	if latency < l.fastThreshold()/2 && !l.pinned { // the limit will soon rise, so do not reject a short burst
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

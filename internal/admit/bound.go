// Package admit limits how much work may be under way at once, so that overload leads to quick refusals and not to a
// backlog. An etcd member uses the package to limit writes. A client uses it to limit its requests for locks.
package admit

import (
	"context"
	"time"
)

// Least and Most are the minimum and the maximum of a Bound's limit, in permits.
const (
	Least = 16
	Most  = 1024
)

// A Bound is an adaptive concurrency limit. A call holds permits while it runs, and gets them from a [WaitQueue].
// Several wait queues may share one Bound. Each of these queues may hand out the full limit of permits. A quick answer
// to a call raises the limit, if other calls are waiting. A late answer halves the limit.
//
// A fixed limit does not work. For example, 128 concurrent writes are half a minute of work for a member that is
// starved of resources, but too few to keep a healthy member busy.
type Bound struct {
	// Scale is the reference for judging latencies, such as raft's election timeout. An answer is quick if it takes
	// less than Scale/4, and late if it takes more than Scale/2. Both thresholds rise if calls are slow even under
	// light load.
	Scale time.Duration

	held   bool          // the limit is pinned at its minimum; see Hold
	taken  int           // permits in use, summed over all wait queues
	extra  int           // the present limit minus Least
	base   time.Duration // the average latency of calls that ran under light load
	halved time.Time     // when the limit was last halved; calls that began earlier no longer change the limit
}

// Permits returns the present limit: how many permits each wait queue may hand out.
func (b *Bound) Permits() int { return Least + b.extra }

// Hold(true) pins the limit at Least, until Hold(false) is called. Use it when answers are quick although a backlog
// grows elsewhere, such as on another member.
func (b *Bound) Hold(held bool) {
	b.held = held
	if held {
		b.extra = 0
	}
}

// The method quick returns the latency below which an answer may raise the concurrency limit. This threshold rises with
// b.base (the latency under light load), because on a slow disk even a single write takes long.
//
// The threshold is capped at three quarters of Scale. Without the cap, the backlog of writes could grow too long. Lease
// renewals wait behind that backlog, and would fail.
func (b *Bound) quick() time.Duration {
	return min(max(b.Scale/4, b.base*3/2), b.Scale*3/4)
}

// late returns the latency above which the limit is halved.
func (b *Bound) late() time.Duration { return max(b.Scale/2, b.quick()*3/2) }

// The method note adapts the limit to the latency of one call. The call holds the Pass p, and was answered at the time
// "at". The argument "wanted" is true if other calls are waiting for permits.
func (b *Bound) note(p Pass, at time.Time, wanted bool) {
	took := at.Sub(p.began)
	switch {
	case p.began.Before(b.halved):
	case took > b.late():
		b.extra = max(0, b.Permits()/2-Least)
		b.halved = at
	case took < b.quick() && wanted && !b.held:
		b.extra = min(b.extra+p.permits, Most-Least)
	}
	if p.alone {
		b.base += (took - b.base) / 8
	}
}

// The method wait estimates how long a new call would queue for its permits. The argument "ahead" is the total number
// of permits that the calls before it need. The argument "each" is the latency of one call.
func (b *Bound) wait(ahead int, each time.Duration) time.Duration {
	permits := b.Permits()
	if each < b.quick()/2 && !b.held { // such quick answers will soon raise the limit, so do not refuse a short burst
		permits = Most
	}
	return each * time.Duration(ahead) / time.Duration(permits)
}

// MaxWait returns how long a call may wait for its permits: half of the call's timeout. The other half remains for the
// call itself. The call's timeout is the given duration, or the time until ctx's deadline if that is shorter.
func MaxWait(ctx context.Context, most time.Duration) time.Duration {
	if end, ok := ctx.Deadline(); ok {
		most = min(most, time.Until(end))
	}
	return most / 2
}

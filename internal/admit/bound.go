// Package admit decides how much work may be under way at once, so that overload ends in quick
// refusals and not in a backlog. A member uses it for writes, and a client for claims.
package admit

import (
	"context"
	"time"
)

// A Bound has at least Least permits, and at most Most.
const (
	Least = 16
	Most  = 1024
)

// A Bound says how many permits each of its wait queues has. Quick answers add permits while others wait, and a late
// answer halves them.
//
// A fixed number does not work: 128 permits are half a minute of work for a starved member, and hold back a healthy
// one.
type Bound struct {
	// Scale is the time by which answers are judged, such as an election timeout. An answer is quick
	// within a quarter of it, and late after half of it.
	Scale time.Duration

	held   bool          // see Hold
	taken  int           // permits, in all wait queues
	extra  int           // permits beyond Least
	base   time.Duration // the average time of a call that had few others beside it
	halved time.Time     // calls that began earlier say nothing about the present bound
}

// Permits returns the present number of permits.
func (b *Bound) Permits() int { return Least + b.extra }

// Hold keeps the permits at Least, until it is called with false. It is for work whose quick answers hide a backlog
// elsewhere.
func (b *Bound) Hold(held bool) {
	if b.held = held; held {
		b.extra = 0
	}
}

// quick is the time of a call below which there is room for more. On a slow disk each write takes long, however few
// there are. But the log must never lag by so much that quorum checks of leases fail.
func (b *Bound) quick() time.Duration {
	return min(max(b.Scale/4, b.base*3/2), b.Scale*3/4)
}

// late is the time of a call above which there is too much work.
func (b *Bound) late() time.Duration { return max(b.Scale/2, b.quick()*3/2) }

// note adapts the permits to a call that was answered at that time. wanted says that others wait.
func (b *Bound) note(p Pass, at time.Time, wanted bool) {
	took := at.Sub(p.began)
	switch {
	case p.began.Before(b.halved):
	case took > b.late():
		b.extra, b.halved = max(0, b.Permits()/2-Least), at
	case took < b.quick() && wanted && !b.held:
		b.extra = min(b.extra+p.permits, Most-Least)
	}
	if p.alone {
		b.base += (took - b.base) / 8
	}
}

// wait estimates how long a call waits behind so many permits, if each call takes that long.
func (b *Bound) wait(ahead int, each time.Duration) time.Duration {
	permits := b.Permits()
	if each < b.quick()/2 && !b.held { // the permits double with each round of answers, so a burst is no flood
		permits = Most
	}
	return each * time.Duration(ahead) / time.Duration(permits)
}

// MaxWait is how long a call may wait for its permits. It keeps half of its time for the answer. most is its time if
// ctx has no earlier deadline.
func MaxWait(ctx context.Context, most time.Duration) time.Duration {
	if end, ok := ctx.Deadline(); ok {
		most = min(most, time.Until(end))
	}
	return most / 2
}

package backlog

import (
	"math"
	"time"

	"github.com/quorate/quorate/recipes/internal/session"
)

// A queue stands if no item has moved for standsAfter, and for standsFactor times as long as the slowest
// item took. Fewer than standsSamples items say too little about what is usual.
const (
	standsAfter   = time.Minute
	standsFactor  = 10
	standsSamples = 20
)

// Progress is what this copy has seen of the work of all consumers, also of those in other processes.
type Progress struct {
	Done    int             // items that a consumer has finished
	Longest time.Duration   // that one of them was with its consumer
	Moved   session.Instant // when an item was last taken or settled

	inherited time.Duration // the longest patience that an item has shown; see Record
}

// known reports whether this process or an earlier one has seen enough items.
func (p Progress) known() bool { return p.Done >= standsSamples || p.inherited > 0 }

// Patience returns how long nothing may move before the queue stands.
func (p Progress) Patience() time.Duration {
	own := max(standsAfter, standsFactor*p.Longest)
	if p.Done < standsSamples {
		return max(own, p.inherited)
	}
	return own
}

// Record returns the patience in seconds, or 0 if it is not known. A consumer stores it in each item that it takes.
// If the handler hangs and the process is restarted, the new process finishes no item, and learns the pace from that one.
func (p Progress) Record() int32 {
	if !p.known() {
		return 0
	}
	return int32(min(math.Ceil(p.Patience().Seconds()), math.MaxInt32))
}

func (p *Progress) inherit(seconds int32) {
	p.inherited = max(p.inherited, time.Duration(seconds)*time.Second)
}

// noteChange must be called before an event changes or deletes the item. it is nil for a new item.
func (b *Backlog) noteChange(it *Item, deleted bool, now session.Instant) {
	if it == nil || b.Consumers[it.Owner] == nil {
		return
	}
	b.Progress.Moved = now
	if deleted && !it.Broken {
		b.Progress.Done++
		b.Progress.Longest = max(b.Progress.Longest, time.Duration(now-it.Due)) // an item is due when it is taken
	}
}

// WaitsFrom returns from when on an item waits for nothing but a free handler; the result is not before now. ok is
// false if no item will, if the queue is held back on purpose, or if its usual pace is not known.
func (b *Backlog) WaitsFrom(now session.Instant) (from session.Instant, ok bool) {
	if !b.Progress.known() || b.Paused || b.limited() {
		return 0, false
	}
	// A free handler of another consumer would take a ready item, but not one that is behind its key.
	behindOnlyConsumer := b.Count[Behind] > 0 && len(b.Consumers) == 1
	if b.Count[Ready] > 0 || behindOnlyConsumer {
		return now, true
	}
	if next, ok := b.Delayed.Min(); ok {
		return max(next.Due, now), true
	}
	return 0, false
}

func (b *Backlog) limited() bool {
	for _, p := range b.Consumers {
		if p.Limits() != (Limits{}) {
			return true
		}
	}
	return b.Limits != Limits{}
}

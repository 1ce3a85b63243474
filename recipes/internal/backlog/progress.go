package backlog

import (
	"math"
	"time"

	"github.com/quorate/quorate/recipes/internal/session"
)

// A queue stands if no item has moved for minStallTimeout, and for stallFactor times as long as the slowest
// item took. Fewer than minStallSamples items say too little about what is usual.
const (
	minStallTimeout = time.Minute
	stallFactor     = 10
	minStallSamples = 20
)

// Progress is what this copy has seen of the work of all consumers, also of those in other processes.
type Progress struct {
	Done         int             // items that a consumer has finished
	MaxDuration  time.Duration   // that one of them was with its consumer
	LastActivity session.Instant // when an item was last taken or settled

	inherited time.Duration // the longest patience that an item has shown; see Record
}

// hasBaseline reports whether this process or an earlier one has seen enough items.
func (p Progress) hasBaseline() bool { return p.Done >= minStallSamples || p.inherited > 0 }

// StallTimeout returns how long nothing may move before the queue stands.
func (p Progress) StallTimeout() time.Duration {
	own := max(minStallTimeout, stallFactor*p.MaxDuration)
	if p.Done < minStallSamples {
		return max(own, p.inherited)
	}
	return own
}

// StallTimeoutSeconds returns the patience in seconds, or 0 if it is not known. A consumer stores it in each item that it takes.
// If the handler hangs and the process is restarted, the new process finishes no item, and learns the pace from that one.
func (p Progress) StallTimeoutSeconds() int32 {
	if !p.hasBaseline() {
		return 0
	}
	return int32(min(math.Ceil(p.StallTimeout().Seconds()), math.MaxInt32))
}

func (p *Progress) inherit(seconds int32) {
	p.inherited = max(p.inherited, time.Duration(seconds)*time.Second)
}

// recordProgress must be called before an event changes or deletes the item. it is nil for a new item.
func (b *Backlog) recordProgress(it *Item, deleted bool, now session.Instant) {
	if it == nil || b.Consumers[it.Owner] == nil {
		return
	}
	b.Progress.LastActivity = now
	if deleted && !it.Broken {
		b.Progress.Done++
		b.Progress.MaxDuration = max(b.Progress.MaxDuration, time.Duration(now-it.Due)) // an item is due when it is taken
	}
}

// NextReadyAt returns from when on an item waits for nothing but a free handler; the result is not before now. ok is
// false if no item will, if the queue is held back on purpose, or if its usual pace is not known.
func (b *Backlog) NextReadyAt(now session.Instant) (from session.Instant, ok bool) {
	if !b.Progress.hasBaseline() || b.Paused || b.hasLimits() {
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

func (b *Backlog) hasLimits() bool {
	for _, p := range b.Consumers {
		if p.Limits() != (Limits{}) {
			return true
		}
	}
	return b.Limits != Limits{}
}

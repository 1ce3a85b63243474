package backlog

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/rendezvous"
	"github.com/quorate/quorate/recipes/internal/session"
)

// All consumers see the same queue at about the same time, and would all ask for its first
// items. So each item suits one consumer best, and the others leave it to that one for a
// moment.
const (
	Courtesy   = 10 * time.Millisecond // how long an idle consumer leaves an item to another
	longer     = 10                    // times as long, if it has other items to take
	mostLooked = 4096                  // items that one choice looks at
)

// Choose picks up to n items for s to ask for, in the order of delivery. leave is how long s
// leaves items to consumers that they suit better. again is when to choose again, because of
// those items or of delayed ones; 0 if there are none.
func (b *Backlog) Choose(s *Share, n int, now session.Instant, leave time.Duration) (its []*Item, again session.Instant) {
	b.PromoteDue(now)
	if b.Paused || n <= 0 {
		return nil, 0
	}
	if b.holdsSuspect(s) {
		return nil, 0
	}
	var left []*Item // left to others for long enough
	looked := 0
	if first, ok := b.Delayed.Min(); ok {
		again = first.Due
	}
	b.ready.Ascend(func(it *Item) bool {
		suits := b.suits(it, s)
		if !suits && it.left == 0 {
			it.left = max(now, 1)
		}
		switch since := time.Duration(now - it.left); {
		case !suits && b.leavesSuspect(s, it, since):
		case b.avoids(it, s.hash) && since < b.retryCourtesy(it, s, leave):
			again = Sooner(again, it.left+session.Instant(b.retryCourtesy(it, s, leave)))
		case suits || since >= leave*longer:
			it.Sure = suits
			its = append(its, it)
		case since >= leave:
			it.Sure = false
			left = append(left, it)
		default:
			again = Sooner(again, it.left+session.Instant(leave))
		}
		looked++
		return len(its) < n && looked < mostLooked
	})
	its = append(its, left[:min(n-len(its), len(left))]...)
	its = b.isolate(s, its)
	for _, it := range its {
		b.lift(it)
		it.share = s
		b.lay(it, now)
	}
	return its, again
}

// Sooner returns the earlier of two instants. 0 means never.
func Sooner(a, b session.Instant) session.Instant {
	if a == 0 || (b != 0 && b < a) {
		return b
	}
	return a
}

// PromoteDue makes delayed items ready once their delay is over.
func (b *Backlog) PromoteDue(now session.Instant) {
	for {
		it, ok := b.Delayed.Min()
		if !ok || it.Due > now {
			return
		}
		b.lift(it)
		b.lay(it, now)
	}
}

// suits reports whether s suits the item best. All processes agree on that, and another
// consumer changes it for few items only.
func (b *Backlog) suits(it *Item, s *Share) bool {
	if b.avoids(it, s.hash) {
		return false
	}
	hash := it.hash
	if it.retry != nil {
		hash = it.retry.hash
	}
	mine := rendezvous.Weight(hash, s.hash)
	for _, h := range b.hashes {
		if rendezvous.Weight(hash, h) > mine && !b.avoids(it, h) {
			return false
		}
	}
	return true
}

// Unask puts back the items that s asked for without success, for example because the queue was paused. Items that have
// changed since keep their status.
func (b *Backlog) Unask(s *Share, its []*Item, now session.Instant) {
	for _, it := range its {
		if it.Status == Asked && it.share == s {
			b.lift(it)
			b.lay(it, now)
		}
	}
}

// HandOut hands out up to n items that s has taken, in the order of delivery. hand returns who
// works on each.
func (b *Backlog) HandOut(s *Share, n int, hand func(*Item) Handed) {
	for range n {
		it, ok := s.Idle.DeleteMin()
		if !ok {
			break
		}
		s.Out++
		it.out = hand(it)
	}
}

// Oldest returns when the longest-waiting ready item became ready, in Unix milliseconds; 0 if none
// waits. The items in stuck cannot be taken.
func (b *Backlog) Oldest(stuck map[*Item]bool) (since int64) {
	for _, it := range b.Items {
		if (it.Status != Ready && it.Status != Behind && it.Status != Asked) || stuck[it] {
			continue
		}
		if it.since > 0 && (since == 0 || it.since < since) {
			since = it.since
		}
	}
	return since
}

// Next returns the items that nobody has, in the order of delivery. Those that cannot be taken
// yet come last.
func (b *Backlog) Next() []*Item {
	its := slices.Collect(maps.Values(b.Items))
	its = slices.DeleteFunc(its, func(it *Item) bool { return it.Status == Taken })
	due := func(it *Item) session.Instant { // the latest instant means "unknown"
		switch it.Status {
		case Held, Waiting:
			return math.MaxInt64
		case Delayed:
			return it.Due
		}
		return 0
	}
	slices.SortFunc(its, func(x, y *Item) int {
		return cmp.Or(cmp.Compare(due(x), due(y)), cmp.Compare(y.priority, x.priority), older(x, y))
	})
	return its
}

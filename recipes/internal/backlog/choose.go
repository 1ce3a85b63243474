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

// All consumers see the same queue at about the same time, and would all request its first items. So each item prefers
// one consumer, by rendezvous hashing, and the others steal it only after a delay.
const (
	StealDelay      = 10 * time.Millisecond // how long an idle consumer defers to the preferred one
	busyStealFactor = 10                    // multiplies the delay if it has other items to take
	maxScannedItems = 4096                  // per call of Choose
)

// Choose picks up to n items for s to request, in delivery order. It steals items that prefer another consumer after
// stealDelay. wakeAt is when a deferred or delayed item becomes eligible, or 0.
func (b *Backlog) Choose(s *Share, n int, now session.Instant, stealDelay time.Duration) (items []*Item, wakeAt session.Instant) {
	b.PromoteDue(now)
	if b.Paused || n <= 0 {
		return nil, 0
	}
	if b.holdsSuspect(s) {
		return nil, 0
	}
	var stealable []*Item
	scanned := 0
	if first, ok := b.Delayed.Min(); ok {
		wakeAt = first.Due
	}
	b.ready.Ascend(func(it *Item) bool {
		preferred := b.prefers(it, s)
		if !preferred && it.deferredAt == 0 {
			it.deferredAt = max(now, 1)
		}
		switch since := time.Duration(now - it.deferredAt); {
		case !preferred && b.skipsSuspect(s, it, since):
		case b.avoids(it, s.hash) && since < b.retryStealDelay(it, s, stealDelay):
			wakeAt = Earliest(wakeAt, it.deferredAt+session.Instant(b.retryStealDelay(it, s, stealDelay)))
		case preferred || since >= stealDelay*busyStealFactor:
			it.Preferred = preferred
			items = append(items, it)
		case since >= stealDelay:
			it.Preferred = false
			stealable = append(stealable, it)
		default:
			wakeAt = Earliest(wakeAt, it.deferredAt+session.Instant(stealDelay))
		}
		scanned++
		return len(items) < n && scanned < maxScannedItems
	})
	items = append(items, stealable[:min(n-len(items), len(stealable))]...)
	items = b.isolate(s, items)
	for _, it := range items {
		b.unindex(it)
		it.share = s
		b.index(it, now)
	}
	return items, wakeAt
}

// Earliest returns the earlier of two instants. 0 means never.
func Earliest(a, b session.Instant) session.Instant {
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
		b.unindex(it)
		b.index(it, now)
	}
}

// prefers reports whether s is the item's preferred consumer. All processes agree on that, and adding a consumer
// changes it for few items.
func (b *Backlog) prefers(it *Item, s *Share) bool {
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

// AbortRequest releases the items that s requested without success, for example because the queue was paused. Items
// that have changed since keep their status.
func (b *Backlog) AbortRequest(s *Share, items []*Item, now session.Instant) {
	for _, it := range items {
		if it.Status == Requested && it.share == s {
			b.unindex(it)
			b.index(it, now)
		}
	}
}

// Dispatch creates deliveries for up to n prefetched items of s, in delivery order.
func (b *Backlog) Dispatch(s *Share, n int, newDelivery func(*Item) Delivery) {
	for range n {
		it, ok := s.Prefetched.DeleteMin()
		if !ok {
			break
		}
		s.InFlight++
		it.delivery = newDelivery(it)
	}
}

// Oldest returns when the longest-waiting ready item became ready, in Unix ms, or 0. It ignores the items in blocked.
func (b *Backlog) Oldest(blocked map[*Item]bool) (since int64) {
	for _, it := range b.Items {
		ready := it.Status == Ready || it.Status == Behind || it.Status == Requested
		if !ready || blocked[it] {
			continue
		}
		if it.readyAt > 0 && (since == 0 || it.readyAt < since) {
			since = it.readyAt
		}
	}
	return since
}

// Pending returns the items that are not taken, in delivery order. Those that cannot be taken yet come last.
func (b *Backlog) Pending() []*Item {
	items := slices.Collect(maps.Values(b.Items))
	items = slices.DeleteFunc(items, func(it *Item) bool { return it.Status == Taken })
	due := func(it *Item) session.Instant { // the latest instant means "unknown"
		switch it.Status {
		case Held, Waiting:
			return math.MaxInt64
		case Delayed:
			return it.Due
		}
		return 0
	}
	slices.SortFunc(items, func(x, y *Item) int {
		return cmp.Or(cmp.Compare(due(x), due(y)), cmp.Compare(y.priority, x.priority), compareAge(x, y))
	})
	return items
}

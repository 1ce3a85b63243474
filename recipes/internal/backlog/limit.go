package backlog

import (
	"math"
	"time"

	"github.com/quorate/quorate/recipes/internal/line"
)

// Limits hold for all consumers of a queue together. 0 means none.
type Limits struct {
	PerSecond float64
	AtOnce    int
}

// part returns the limits of one of n consumers. rank is the number of older consumers. The parts
// add up to the whole. It returns false for a consumer that gets nothing. Such a consumer has no
// part of either limit, since it could not use it.
func (l Limits) part(rank, n int) (p Limits, ok bool) {
	if l.AtOnce > 0 {
		n = min(n, l.AtOnce)
	}
	whole := int(min(l.PerSecond, math.MaxInt32))
	if l.PerSecond > 0 {
		n = min(n, max(whole, 1))
	}
	if rank >= n {
		return p, false
	}
	divide := func(all int) int {
		if rank < all%n {
			return all/n + 1
		}
		return all / n
	}
	p = Limits{PerSecond: float64(divide(whole)), AtOnce: divide(l.AtOnce)}
	if rank == 0 {
		p.PerSecond += min(l.PerSecond, math.MaxInt32) - float64(whole)
	}
	return p, true
}

// A Limiter keeps one consumer within its part of the limits. Every process has the same list of
// consumers, so the parts need no write.
type Limiter struct {
	limits Limits
	from   line.Instant   // it takes nothing before
	begun  []line.Instant // when it handed out the items that still count, the oldest first
}

// NewLimiter returns the limiter of a consumer that begins now. With PerSecond it waits for a
// second: the others may just have used the part that is now its own.
func NewLimiter(l Limits, now line.Instant) Limiter {
	if l.PerSecond > 0 {
		return Limiter{limits: l, from: now + line.Instant(time.Second)}
	}
	return Limiter{limits: l}
}

// Begin notes that n items are handed out now. Only PerSecond needs that.
func (l *Limiter) Begin(n int, now line.Instant) {
	for range n {
		l.begun = append(l.begun, now)
	}
}

// Room returns how many more items s may ask for. again is when time alone makes more room, or 0.
func (l *Limiter) Room(b *Backlog, s *Share, now line.Instant) (n int, again line.Instant) {
	if l.limits == (Limits{}) {
		return math.MaxInt, 0
	}
	if now < l.from {
		return 0, l.from
	}
	me, rank := b.Consumers[s.ID], 0
	if me == nil {
		return 0, 0 // the copy does not show its presence yet
	}
	for _, p := range b.Consumers {
		if line.ByRevision(p.Claim, me.Claim) < 0 {
			rank++
		}
	}
	part, ok := l.limits.part(rank, len(b.Consumers))
	if !ok {
		return 0, 0
	}
	n = math.MaxInt
	if part.AtOnce > 0 {
		// The second bound is for a new consumer, while older ones still work on a larger part.
		n = min(part.AtOnce-me.Taken-s.Asked, l.limits.AtOnce-b.Count[Taken]-b.Count[Asked])
	}
	if part.PerSecond > 0 {
		most := math.Ceil(part.PerSecond)
		window := line.Instant(min(most/part.PerSecond*float64(time.Second), float64(line.Longest)))
		for len(l.begun) > 0 && l.begun[0]+window <= now {
			l.begun = l.begun[1:]
		}
		// Items on their way count already, so they need not wait when they arrive.
		free := int(most) - len(l.begun) - s.Asked - s.Idle.Len()
		if n = min(n, free); free <= 0 && len(l.begun) > 0 {
			again = l.begun[0] + window
		}
	}
	return n, again
}

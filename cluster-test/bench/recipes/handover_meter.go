package recipes

import (
	"sync"
	"time"
)

// A handoverMeter measures each hand-over of a lock: from the start of one holder's release until the next
// holder has the lock.
type handoverMeter struct {
	begin time.Time // earlier releases do not count

	mu   sync.Mutex
	last int // who released it last
	left time.Time
	w    work
}

// recordAcquire is called by the contender i as soon as it holds the lock.
func (b *handoverMeter) recordAcquire(i int) {
	now := time.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.left.After(b.begin) && b.last != i {
		b.w.n++
		b.w.each = append(b.w.each, now.Sub(b.left))
		b.w.took = now.Sub(b.begin)
	}
}

// recordRelease is called by the contender i right before it releases the lock.
func (b *handoverMeter) recordRelease(i int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.last, b.left = i, time.Now()
}

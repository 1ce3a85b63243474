package recipes

import (
	"sync"
	"time"
)

// A baton measures each hand-over of a lock: from the start of one holder's release until the next
// holder has the lock.
type baton struct {
	begin time.Time // what was given back before does not count

	mu   sync.Mutex
	last int // who gave it back
	left time.Time
	w    work
}

// take is called by i as soon as it holds.
func (b *baton) take(i int) {
	now := time.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.left.After(b.begin) && b.last != i {
		b.w.n++
		b.w.each = append(b.w.each, now.Sub(b.left))
		b.w.took = now.Sub(b.begin)
	}
}

// leave is called by i right before it gives back.
func (b *baton) leave(i int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.last, b.left = i, time.Now()
}

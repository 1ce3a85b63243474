// Package bounds limits the memory that the callers of one endpoint can make a node hold: the port and sockets of an
// application, the member's socket, or the member's remote clients. A small request can have a large answer, and a
// watch or a stream costs memory for as long as it is open.
package bounds

import (
	"context"
	"sync"

	"github.com/quorate/quorate/internal/wait"
)

// A Budget is a weighted semaphore of permits or bytes. The zero value is ready to use.
type Budget struct {
	mu    sync.Mutex
	used  int64
	freed wait.Notifier
	head  chan struct{} // held by the first waiter, so the others wait in order
}

// TryAcquire acquires n, unless that would exceed limit.
func (b *Budget) TryAcquire(n, limit int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.used+n > limit {
		return false
	}
	b.used += n
	return true
}

// Acquire blocks until it has acquired n, which must not exceed limit.
func (b *Budget) Acquire(ctx context.Context, n, limit int64) error {
	b.mu.Lock()
	if b.head == nil {
		b.head = make(chan struct{}, 1)
	}
	b.mu.Unlock()
	select {
	case b.head <- struct{}{}:
		defer func() { <-b.head }()
	case <-ctx.Done():
		return ctx.Err()
	}
	return wait.Until(ctx, func() (bool, <-chan struct{}, error) {
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.used+n > limit {
			return false, b.freed.Changed(), nil
		}
		b.used += n
		return true, nil, nil
	})
}

// Release returns n to the budget.
func (b *Budget) Release(n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.used -= n
	b.freed.Broadcast()
}

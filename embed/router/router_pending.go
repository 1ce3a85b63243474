package router

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/quorate/quorate/internal/wait"
)

// pendingWatches counts the watches whose Watch call has returned although no target has registered them. etcd's own
// Watch returns only after the registration, so its callers rely on seeing their later writes. Here those writes wait
// instead: a program may call Watch before it does what gives the node a member.
type pendingWatches struct {
	count atomic.Int64

	mu      sync.Mutex
	changed wait.Notifier
}

// add counts a watch until done is called, which may be done repeatedly.
func (p *pendingWatches) add() (done func()) {
	p.count.Add(1)
	return sync.OnceFunc(func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.count.Add(-1)
		p.changed.Broadcast()
	})
}

// wait returns nil once each pending watch is registered or has ended.
func (p *pendingWatches) wait(ctx context.Context) error {
	if p.count.Load() == 0 {
		return nil
	}
	err := wait.Until(ctx, func() (bool, <-chan struct{}, error) {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.count.Load() == 0, p.changed.Changed(), nil
	})
	if err != nil {
		return fmt.Errorf("wait for a member: %w: %w", ErrNoMember, wait.Cause(ctx))
	}
	return nil
}

// writeAfterWatches is like callAndRecord, for a write that watches must see.
func writeAfterWatches[T response](ctx context.Context, rt *Router, f func(*target) (T, error)) (v T, err error) {
	if err := rt.pending.wait(ctx); err != nil {
		return v, err
	}
	return callAndRecord(ctx, rt, f)
}

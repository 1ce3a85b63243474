package admit

import (
	"context"
	"errors"
	"sync"
	"time"
)

// ErrHopeless says that a call was not let into the line of a Limiter.
var ErrHopeless = errors.New("too many calls are waiting")

// A Limiter is a Bound with one WaitQueue, for callers that share it. It judges answers on the scale of a
// second. The zero value is ready to use.
type Limiter struct {
	mu    sync.Mutex
	bound Bound
	queue WaitQueue
}

// Enter waits for a permit until ctx ends. The caller calls leave once.
//
// If maxWait is not 0, and the wait would take much of it, Enter returns ErrHopeless at once.
func (e *Limiter) Enter(ctx context.Context, maxWait time.Duration) (leave func(), err error) {
	if maxWait != 0 && e.queue.WasHopeless(maxWait) {
		return nil, ErrHopeless
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.bound.Scale = time.Second
	p, ok := e.queue.Take(&e.bound, 1)
	if !ok {
		if maxWait != 0 && e.queue.Hopeless(&e.bound, maxWait) {
			return nil, ErrHopeless
		}
		t := e.queue.Join(1)
		e.mu.Unlock()
		select {
		case <-t.In:
		case <-ctx.Done():
		}
		e.mu.Lock()
		if p, ok = e.queue.Redeem(&e.bound, t); !ok {
			return nil, ctx.Err()
		}
	}
	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.queue.Leave(&e.bound, p, true)
	}, nil
}

// Moves reports whether a call has left in the last second.
func (e *Limiter) Moves() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.queue.Still() < time.Second
}

type limiterKey struct{}

// WithLimiter adds a new Limiter to the context of an etcd client. All users of that client find it there.
func WithLimiter(ctx context.Context) context.Context {
	return context.WithValue(ctx, limiterKey{}, new(Limiter))
}

// LimiterOf returns the Limiter of WithLimiter, or nil.
func LimiterOf(ctx context.Context) *Limiter {
	e, _ := ctx.Value(limiterKey{}).(*Limiter)
	return e
}

package admit

import (
	"context"
	"errors"
	"sync"
	"time"
)

// ErrHopeless says that a call was not let into the line of a Limiter.
var ErrHopeless = errors.New("too many calls wait")

// A Limiter is a Bound with one WaitQueue, for callers that share it. It judges answers on the scale of a
// second. The zero value is ready to use.
type Limiter struct {
	mu    sync.Mutex
	bound Bound
	line  WaitQueue
}

// Enter waits for a place until ctx ends. The caller calls leave once.
//
// If patience is not 0, and the wait would take much of it, Enter returns ErrHopeless at once.
func (e *Limiter) Enter(ctx context.Context, patience time.Duration) (leave func(), err error) {
	if patience != 0 && e.line.WasHopeless(patience) {
		return nil, ErrHopeless
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.bound.Scale = time.Second
	p, ok := e.line.Take(&e.bound, 1)
	if !ok {
		if patience != 0 && e.line.Hopeless(&e.bound, patience) {
			return nil, ErrHopeless
		}
		t := e.line.Join(1)
		e.mu.Unlock()
		select {
		case <-t.In:
		case <-ctx.Done():
		}
		e.mu.Lock()
		if p, ok = e.line.Redeem(&e.bound, t); !ok {
			return nil, ctx.Err()
		}
	}
	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.line.Leave(&e.bound, p, true)
	}, nil
}

// Moves reports whether a call has left in the last second.
func (e *Limiter) Moves() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.line.Still() < time.Second
}

type entranceKey struct{}

// WithLimiter adds a new Limiter to the context of an etcd client. All who use that client find it there.
func WithLimiter(ctx context.Context) context.Context {
	return context.WithValue(ctx, entranceKey{}, new(Limiter))
}

// LimiterOf returns the Limiter of WithLimiter, or nil.
func LimiterOf(ctx context.Context) *Limiter {
	e, _ := ctx.Value(entranceKey{}).(*Limiter)
	return e
}

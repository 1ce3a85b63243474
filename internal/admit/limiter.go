package admit

import (
	"context"
	"errors"
	"sync"
	"time"
)

// ErrOverloaded means that a Limiter rejected a call without queueing it.
var ErrOverloaded = errors.New("too many calls are waiting")

// A Limiter is an AdaptiveLimit with one WaitQueue and a Scale of one second. It is safe for concurrent use, and the
// zero value is ready to use.
type Limiter struct {
	mu    sync.Mutex
	limit AdaptiveLimit
	queue WaitQueue
}

// Acquire waits for a permit until ctx is done. The caller must call release once. If maxWait is not 0, and the
// estimated wait exceeds half of it, Acquire returns ErrOverloaded at once.
func (l *Limiter) Acquire(ctx context.Context, maxWait time.Duration) (release func(), err error) {
	if maxWait != 0 && l.queue.WasOverloaded(maxWait) {
		return nil, ErrOverloaded
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.limit.Scale = time.Second
	g, ok := l.queue.TryAcquire(&l.limit, 1)
	if !ok {
		if maxWait != 0 && l.queue.Overloaded(&l.limit, maxWait) {
			return nil, ErrOverloaded
		}
		t := l.queue.Enqueue(1)
		l.mu.Unlock()
		select {
		case <-t.Granted:
		case <-ctx.Done():
		}
		l.mu.Lock()
		if g, ok = l.queue.Redeem(&l.limit, t); !ok {
			return nil, ctx.Err()
		}
	}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.queue.Release(&l.limit, g, true)
	}, nil
}

// IsProgressing reports whether the limiter is idle, or a call has finished in the last second.
func (l *Limiter) IsProgressing() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.queue.StalledFor() < time.Second
}

type limiterKey struct{}

// WithLimiter adds a new Limiter to the context of an etcd client. All users of that client find it there.
func WithLimiter(ctx context.Context) context.Context {
	return context.WithValue(ctx, limiterKey{}, new(Limiter))
}

// LimiterFromContext returns the Limiter that WithLimiter added, or nil.
func LimiterFromContext(ctx context.Context) *Limiter {
	l, _ := ctx.Value(limiterKey{}).(*Limiter)
	return l
}

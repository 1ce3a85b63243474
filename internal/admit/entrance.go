package admit

import (
	"context"
	"errors"
	"sync"
	"time"
)

// ErrHopeless says that a call was not let into the line of an Entrance.
var ErrHopeless = errors.New("too many calls wait")

// An Entrance is a Bound with one Line, for callers that share it. It judges answers on the scale of a
// second. The zero value is ready to use.
type Entrance struct {
	mu    sync.Mutex
	bound Bound
	line  Line
}

// Enter waits for a place until ctx ends. The caller calls leave once.
//
// If patience is not 0, and the wait would take much of it, Enter returns ErrHopeless at once.
func (e *Entrance) Enter(ctx context.Context, patience time.Duration) (leave func(), err error) {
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
func (e *Entrance) Moves() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.line.Still() < time.Second
}

type entranceKey struct{}

// WithEntrance adds a new Entrance to the context of an etcd client. All who use that client find it there.
func WithEntrance(ctx context.Context) context.Context {
	return context.WithValue(ctx, entranceKey{}, new(Entrance))
}

// EntranceOf returns the Entrance of WithEntrance, or nil.
func EntranceOf(ctx context.Context) *Entrance {
	e, _ := ctx.Value(entranceKey{}).(*Entrance)
	return e
}

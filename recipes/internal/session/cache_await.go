package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/sharedetcd"
)

// These reads wait for a revision. They need a cache whose view tracks its progress, and a Reader without Err.

// The pauses between progress requests. Their responses would delay a slow watch even more.
const (
	minProgressPause = 50 * time.Millisecond
	maxProgressPause = time.Second
)

// LoadCurrent returns a state with every write that the cluster has acknowledged before.
func (r *Reader[T]) LoadCurrent(ctx context.Context) (*State[T], error) {
	c := r.Attach(r.Open())
	defer c.View.Release()
	want := c.View.loadProgress()
	err := c.View.Engine.Retry(ctx, "read "+c.name, WithAttemptTimeout(func(ctx context.Context) (err error) {
		want.expected, err = c.View.probeRevision(ctx)
		return err
	}))
	if err != nil {
		return nil, err
	}
	want.mayLackEvent = true
	return c.awaitProgress(ctx, want, 0)
}

// AwaitExpected waits until the cache has all that Expect has announced, or ctx is done.
func (r *Reader[T]) AwaitExpected(ctx context.Context) {
	c := r.Attach(r.Open())
	defer c.View.Release()
	_, _ = c.awaitProgress(ctx, c.View.loadProgress(), maxProgressPause) // after an error there is nothing to wait for
}

// LoadCached returns a state with all that Expect has announced. After firstReadTimeout it accepts any state of the
// keys, and marks that as stale.
func (r *Reader[T]) LoadCached(ctx context.Context) (*State[T], error) {
	if c := r.cache.Load(); c != nil {
		if state := c.loadWithoutWaiting(); state != nil {
			return state, nil
		}
	}
	c := r.Attach(r.Open())
	defer c.View.Release()
	if state := c.loadWithoutWaiting(); state != nil {
		return state, nil
	}
	want, began := c.View.loadProgress(), time.Now()
	for {
		bounded, cancel := context.WithTimeout(ctx, firstReadTimeout)
		state, err := c.awaitProgress(bounded, want, firstReadTimeout/2)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			return state, err
		}
		if state := c.loadStale(began, err); state != nil {
			return state, nil
		}
		if ctx.Err() != nil {
			return nil, err
		}
	}
}

// loadWithoutWaiting returns a state that has all that is expected, or is too long stale to wait for another; or nil.
func (c *Cache[T]) loadWithoutWaiting() *State[T] {
	v := c.View
	v.mu.Lock()
	usable, refused := v.hasReachedLocked(v.progress), v.err != nil
	v.mu.Unlock()
	state := c.state.Load()
	if state == nil {
		return nil
	}
	if f := &state.Fresh; f.Err != nil {
		mayRecover := !refused && !errors.Is(f.Err, ErrClosed) && !v.closed.Load()
		usable = mayRecover && f.Revision != 0 && time.Since(f.StaleSince) >= firstReadTimeout
	}
	if !usable {
		return nil
	}
	v.markRead()
	return state
}

// loadStale returns the last known contents, marked as stale; nil if the keys were never read.
func (c *Cache[T]) loadStale(since time.Time, why error) *State[T] {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.fresh.Revision == 0 {
		return nil
	}
	if c.state.Load() == nil {
		c.fresh.Err = why
		c.publishLocked()
	}
	stale := *c.state.Load()
	stale.Fresh.StaleSince, stale.Fresh.Err = cmp.Or(stale.Fresh.StaleSince, since), cmp.Or(stale.Fresh.Err, why)
	return &stale
}

// awaitProgress waits for a state that has what is wanted, and requests progress ever less often. While an event is due,
// it first waits for eventTimeout: only a restore can have discarded that event.
func (c *Cache[T]) awaitProgress(ctx context.Context, want progress, eventTimeout time.Duration) (*State[T], error) {
	v, e := c.View, c.View.Engine
	began, pause, requests := e.Clock.Now(), eventTimeout, 0
	if want.mayLackEvent {
		pause = 0
	}
	var request <-chan time.Time
	for {
		v.mu.Lock()
		reached, synced, refusal, changed := v.hasReachedLocked(want), v.synced, v.err, v.changes.Changed()
		v.mu.Unlock()
		if refusal != nil {
			return nil, refusal
		}
		published := c.ready
		if state := c.state.Load(); state != nil {
			if reached && state.Fresh.Err == nil {
				return state, nil
			}
			published = state.superseded
		}
		if request == nil && synced && !reached {
			request = time.After(pause)
		}
		select {
		case <-changed:
		case <-published:
		case <-request:
			v.requestProgress(ctx, pause >= firstReadTimeout/4) // before LoadCached gives up
			request, pause = nil, min(max(2*pause, minProgressPause), maxProgressPause)
			requests++
		case <-e.Context.Done():
			return nil, ClosedError()
		case <-ctx.Done():
			if requests > 1 && v.ignoresProgressRequests(began) {
				return nil, problem.Refuse(ctx.Err(), "unsupported", fmt.Sprintf("read %s: no response (%v)", c.name, ctx.Err()),
					"the server responds to reads, but to no progress request of a watch; etcd's gRPC proxy ignores them", "connect to the members of etcd directly")
			}
			return nil, e.noResponseError(ctx, "read "+c.name, began)
		}
	}
}

// requestProgress ignores errors, since a request that fails is repeated like one without a response. If overdue is set,
// it also checks whether the awaited revision is one of a replaced cluster.
func (v *View) requestProgress(ctx context.Context, overdue bool) {
	ctx, cancel := context.WithTimeout(ctx, maxProgressPause)
	defer cancel()
	_ = sharedetcd.Watcher(v.Engine.Etcd).RequestProgress(v.watchContext(ctx))
	if overdue {
		_, _ = v.probeRevision(ctx)
	}
}

// ignoresProgressRequests reports whether a foreign server has responded since began, but never with progress.
func (v *View) ignoresProgressRequests(began Instant) bool {
	return !v.Engine.singleMember && v.Engine.IsSlow(began) && !v.loadProgress().hasResponse
}

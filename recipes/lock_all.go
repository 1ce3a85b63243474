package recipes

import (
	"context"
	"errors"
	"slices"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes/internal/session"
)

// HeldAll is what LockAll returns: several locks that are held together until Release, or until
// one of them is lost.
type HeldAll struct {
	names []string // sorted
	held  []*Held  // one for each name
	lost  chan struct{}
}

// LockAll waits until it holds the locks of all names. Duplicate names count once. LockAll takes the locks in the
// sorted order of their names, so that two calls cannot deadlock. Code that takes some of these locks one by one should
// use the same order.
//
// If one lock is lost while LockAll waits for another, LockAll releases all locks and starts again. It returns the same
// errors as Mutex.Lock. After an error, none of the locks is held.
func (c *Client) LockAll(ctx context.Context, names []string, opts ...LockOptions) (*HeldAll, error) {
	names = slices.Clone(names)
	slices.Sort(names)
	names = slices.Compact(names)
	for _, name := range names { // check all names before waiting for any lock
		if _, err := c.newRequest(session.Lock, name, opts); err != nil {
			return nil, err
		}
	}
	for {
		a := &HeldAll{names: names, lost: make(chan struct{})}
		err := a.acquire(ctx, c, opts)
		noneLost := a.Err() == nil
		cancelled := ctx.Err() != nil || c.engine.Open.Err() != nil
		switch {
		case err == nil && noneLost:
			a.watchLoss()
			return a, nil
		case err != nil && (noneLost || cancelled):
			a.abort(ctx)
			return nil, err
		}
		a.abort(ctx)
	}
}

func (a *HeldAll) acquire(ctx context.Context, c *Client, opts []LockOptions) error {
	for _, name := range a.names {
		h, err := c.Mutex(name, opts...).Lock(ctx)
		if err != nil {
			return err
		}
		a.held = append(a.held, h)
		ctx = h.Context(ctx) // losing this lock ends the wait for the remaining locks
	}
	return nil
}

// abort releases the locks taken so far. It waits up to withdrawTimeout, even if ctx is done.
func (a *HeldAll) abort(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), withdrawTimeout)
	defer cancel()
	a.Release(ctx) // after the timeout, the release continues in the background
}

// watchLoss arranges for a.lost to be closed as soon as any of the locks is lost. A release does not close a.lost.
func (a *HeldAll) watchLoss() {
	closeLost := sync.OnceFunc(func() { close(a.lost) })
	for _, h := range a.held {
		context.AfterFunc(h.ctx, func() {
			if h.Err() != nil {
				closeLost()
			}
		})
	}
}

// Held returns the lock of that name, or nil if the name was not passed to LockAll.
func (a *HeldAll) Held(name string) *Held {
	if i, ok := slices.BinarySearch(a.names, name); ok {
		return a.held[i]
	}
	return nil
}

// Valid reports whether all locks are held now; see Held.Valid.
func (a *HeldAll) Valid() bool {
	return !slices.ContainsFunc(a.held, func(h *Held) bool { return !h.Valid() })
}

// Lost returns a channel that closes as soon as any of the locks is lost; see Held.Lost. The other locks stay held
// until Release.
func (a *HeldAll) Lost() <-chan struct{} { return a.lost }

// Err returns nil while no lock was lost. Otherwise the error says which lock was lost, and why.
func (a *HeldAll) Err() error {
	for _, h := range a.held {
		if err := h.Err(); err != nil {
			return err
		}
	}
	return nil
}

// Context returns a context that is cancelled as soon as one of the locks is not held any more; see Held.Context.
func (a *HeldAll) Context(parent context.Context) context.Context {
	for _, h := range a.held {
		parent = h.Context(parent)
	}
	return parent
}

// Guards returns conditions for an etcd transaction. They are true only while the claims of all the locks exist.
func (a *HeldAll) Guards() []clientv3.Cmp {
	var all []clientv3.Cmp
	for _, h := range a.held {
		all = append(all, h.Guard())
	}
	return all
}

// Release releases all locks, and joins their errors; see Held.Release.
func (a *HeldAll) Release(ctx context.Context) error {
	// If ctx came from HeldAll.Context, releasing a lock would cancel it before the server confirms the release. So
	// unwrap it first, in reverse order, because the last lock has the outermost wrapper.
	for _, h := range slices.Backward(a.held) {
		var cancel context.CancelFunc
		ctx, cancel = h.releaseContext(ctx)
		defer cancel()
	}
	if len(a.held) > 0 { // one TTL for all locks together
		var stop func()
		ctx, stop = a.held[0].boundByTTL(ctx)
		defer stop()
	}
	for _, h := range a.held {
		h.releaseAsync() // start all releases before waiting for any
	}
	var errs []error
	for _, h := range a.held {
		errs = append(errs, h.Release(ctx))
	}
	return errors.Join(errs...)
}

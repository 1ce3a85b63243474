package recipes

import (
	"context"
	"errors"
	"slices"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes/internal/line"
)

// HeldAll is what LockAll returns: several locks that are held together until Release, or until
// one of them is lost.
type HeldAll struct {
	names []string // sorted
	held  []*Held  // one for each name
	lost  chan struct{}
}

// LockAll waits until it holds the locks of all names. A name that comes twice is one lock. It
// takes them in the order of their names, so that two calls never wait for each other. Code
// that takes some of these locks one by one should use the same order.
//
// If one lock is lost while LockAll waits for another, it releases all and starts again. Errors are
// as with Mutex.Lock; nothing is held then.
func (c *Client) LockAll(ctx context.Context, names []string, opts ...LockOptions) (*HeldAll, error) {
	names = slices.Clone(names)
	slices.Sort(names)
	names = slices.Compact(names)
	for _, name := range names { // before waiting for the first one
		if _, err := c.request(line.Lock, name, opts); err != nil {
			return nil, err
		}
	}
	for {
		a := &HeldAll{names: names, lost: make(chan struct{})}
		err := a.take(ctx, c, opts)
		switch {
		case err == nil && a.Err() == nil:
			a.follow()
			return a, nil
		case err != nil && (a.Err() == nil || ctx.Err() != nil || c.engine.Open.Err() != nil):
			a.giveUp(ctx)
			return nil, err
		}
		a.giveUp(ctx)
	}
}

func (a *HeldAll) take(ctx context.Context, c *Client, opts []LockOptions) error {
	for _, name := range a.names {
		h, err := c.Mutex(name, opts...).Lock(ctx)
		if err != nil {
			return err
		}
		a.held = append(a.held, h)
		ctx = h.Context(ctx) // made step by step: once for each lock
	}
	return nil
}

// giveUp gives back what is held, and waits a moment for that, as a cancelled Lock does.
func (a *HeldAll) giveUp(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), withdrawPatience)
	defer cancel()
	a.Release(ctx) // in the background, if it is not confirmed in time
}

// follow closes a.lost when the first lock is lost.
func (a *HeldAll) follow() {
	tell := sync.OnceFunc(func() { close(a.lost) })
	for _, h := range a.held {
		context.AfterFunc(h.ctx, func() {
			if h.Err() != nil {
				tell()
			}
		})
	}
}

// Held returns the lock of that name, or nil if it is not among them.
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

// Lost returns a channel that closes when the first lock is lost; see Held.Lost. The others are
// held until Release.
func (a *HeldAll) Lost() <-chan struct{} { return a.lost }

// Err returns nil while no lock was lost; else which one, and why.
func (a *HeldAll) Err() error {
	for _, h := range a.held {
		if err := h.Err(); err != nil {
			return err
		}
	}
	return nil
}

// Context returns a context that ends as soon as one of the locks is not held any more; see
// Held.Context.
func (a *HeldAll) Context(parent context.Context) context.Context {
	for _, h := range a.held {
		parent = h.Context(parent)
	}
	return parent
}

// Guards returns conditions for any etcd transaction: that all claims stand.
func (a *HeldAll) Guards() []clientv3.Cmp {
	var all []clientv3.Cmp
	for _, h := range a.held {
		all = append(all, h.Guard())
	}
	return all
}

// Release gives all locks back; see Held.Release. It joins their errors.
func (a *HeldAll) Release(ctx context.Context) error {
	for _, h := range slices.Backward(a.held) { // in the reverse order of Context
		var cancel context.CancelFunc
		ctx, cancel = h.beyond(ctx)
		defer cancel()
	}
	for _, h := range a.held {
		h.giveBack() // all at the same time
	}
	var errs []error
	for _, h := range a.held {
		errs = append(errs, h.Release(ctx))
	}
	return errors.Join(errs...)
}

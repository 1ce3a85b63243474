package bootstrap

import (
	"context"
	"fmt"
	"sync"
)

// orders holds an operator's requests to this node until they are on disk.
type orders struct {
	mu    sync.Mutex
	given order // not yet picked up by the Driver's goroutine
	taken order // owned by that goroutine: not yet saved
}

type order struct {
	some    bool
	left    bool            // true: leave the cluster; false: come back
	returns bool            // the node leaves only until its next start
	home    Hash            // the cluster to join after giving up the local data
	done    []chan struct{} // closed once the order is on disk
}

// Leave takes this node out of its cluster: see [State.Left]. With atOnce the cluster does not
// wait for a replacement node; atOnce applies until this process ends. Leave returns nil once the
// request is on disk. At that point the node is still on the member list.
func (d *Driver) Leave(ctx context.Context, atOnce bool) error {
	d.atOnce.Store(atOnce)
	return d.order(ctx, order{left: true})
}

// Part takes this node out of its cluster until its next start. The cluster does not wait for a
// replacement node. If an operator has already taken the node out, it stays out after that start
// too. Part returns nil once the request is on disk.
func (d *Driver) Part(ctx context.Context) error {
	d.atOnce.Store(true)
	return d.order(ctx, order{left: true, returns: !d.State().Left})
}

// Rejoin lets a node ask to join again after Leave. It returns nil once the request is on disk.
func (d *Driver) Rejoin(ctx context.Context) error {
	d.atOnce.Store(false)
	return d.order(ctx, order{})
}

// GiveUp makes this node set its data aside and join the cluster that home identifies. The caller
// must have checked that nobody needs that data. GiveUp returns nil once the request is on disk.
func (d *Driver) GiveUp(ctx context.Context, home Hash) error {
	d.atOnce.Store(false)
	return d.order(ctx, order{home: home})
}

func (d *Driver) order(ctx context.Context, o order) error {
	saved := make(chan struct{})
	d.orders.mu.Lock()
	o.some, o.done = true, append(d.orders.given.done, saved)
	d.orders.given = o
	d.orders.mu.Unlock()
	d.wake()
	select {
	case <-saved:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("save the request: %w", context.Cause(ctx))
	case <-d.ctx.Done():
		return fmt.Errorf("save the request: the node is stopping: %w", context.Cause(d.ctx))
	}
}

// applyTo returns s with the operator's request applied.
func (o *orders) applyTo(s State) State {
	o.mu.Lock()
	if o.given.some {
		o.given.done = append(o.taken.done, o.given.done...)
		o.taken = o.given
		o.given = order{}
	}
	o.mu.Unlock()
	if o.taken.some {
		s.Left = o.taken.left
		s.Returns = o.taken.returns
	}
	return s
}

// acknowledge tells the waiting callers that their request is on disk.
func (o *orders) acknowledge() {
	for _, c := range o.taken.done {
		close(c)
	}
	o.taken = order{}
}

package router

import (
	"context"
	"maps"
	"slices"
	"sync"
)

// The data behind a router changes when the cluster is recreated or rolled back. Old leases, revisions and fencing
// tokens are meaningless then, but clientv3 would silently resume each watch at its old revision.

// epoch is a period in which a router uses the same data.
type epoch struct {
	mu        sync.Mutex
	ctx       context.Context // cancelled by the next advance
	cancel    context.CancelFunc
	callbacks map[*func()]struct{}
}

func (e *epoch) current() context.Context {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.ctx == nil {
		e.ctx, e.cancel = context.WithCancel(context.Background())
	}
	return e.ctx
}

// advance ends the current epoch.
func (e *epoch) advance() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.ctx != nil {
		e.cancel()
	}
	e.ctx = nil
}

func (rt *Router) advanceEpochs() {
	rt.epoch.advance()
	rt.leaseEpoch.advance()
}

// EndWatches ends the watches of this process as compacted, so that their owners read again. Leases continue. Call it
// once the router no longer uses a member whose values or revisions may differ from those of the others.
func (rt *Router) EndWatches() { rt.epoch.advance() }

// OnOtherData makes Forget call f, until stop is called. f must not wait for a call through the router.
func (rt *Router) OnOtherData(f func()) (stop func()) {
	e := &rt.epoch
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.callbacks == nil {
		e.callbacks = map[*func()]struct{}{}
	}
	e.callbacks[&f] = struct{}{}
	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		delete(e.callbacks, &f)
	}
}

// Forget ends everything that depends on the data which the router has used so far. Call it before a [Remote] connects
// to another cluster. Remote watches end as if their history were compacted, so their owners read again.
func (rt *Router) Forget() {
	rt.advanceEpochs()
	e := &rt.epoch
	e.mu.Lock()
	callbacks := slices.Collect(maps.Keys(e.callbacks))
	e.mu.Unlock()
	rt.seen.all.Store(0)
	rt.seen.remote.Store(0)
	if t := rt.currentTarget(); t != nil && t.isRemote {
		t.remote.revision.Store(0)
	}
	for _, f := range callbacks {
		(*f)()
	}
}

// linearizableRead makes a linearizable read, and detects a rollback: only then can its revision be below that of an
// earlier response.
func linearizableRead[T response](ctx context.Context, rc *Remote, read func(context.Context) (T, error)) (T, error) {
	before := rc.revision.Load()
	r, err := retryRemoteRead(ctx, rc, read)
	if err != nil {
		return r, err
	}
	rev := r.GetHeader().GetRevision()
	if now := rc.revision.Load(); rev < before && rev < now && rc.revision.CompareAndSwap(now, 0) { // else another read has seen it
		if rt := rc.router.Load(); rt != nil {
			rt.Forget()
		}
	}
	storeMax(&rc.revision, rev)
	rc.reads.Proved()
	return r, nil
}

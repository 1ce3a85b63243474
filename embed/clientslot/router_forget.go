package clientslot

import (
	"context"
	"maps"
	"slices"
	"sync"
)

// The members that serve a process may have other data than before: the cluster was built anew, or
// set back. Leases, revisions and fences of the old data mean nothing then. clientv3 would resume each
// watch at its old revision and say nothing.

// epoch is the time for which a router has used the same data.
type epoch struct {
	mu        sync.Mutex
	ctx       context.Context // ends at the next Forget or ReplaceHistory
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

// advance ends the current era.
func (e *epoch) advance() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.ctx != nil {
		e.cancel()
	}
	e.ctx = nil
}

// OnOtherData makes Forget call f, until stop is called. f must not wait for a call through the router.
func (s *Slot) OnOtherData(f func()) (stop func()) {
	e := &s.epoch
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

// Forget ends everything that depends on the data which the router has used so far. Call it before an [Uplink] connects
// to another cluster. Remote watches end as if their history were compacted, so their owners read again.
func (s *Slot) Forget() {
	e := &s.epoch
	e.advance()
	e.mu.Lock()
	callbacks := slices.Collect(maps.Keys(e.callbacks))
	e.mu.Unlock()
	s.seen.all.Store(0)
	s.seen.remote.Store(0)
	if t := s.currentTarget(); t != nil && t.isRemote {
		t.remote.revision.Store(0)
	}
	for _, f := range callbacks {
		(*f)()
	}
}

// linearizableRead makes a linearizable read. Its revision is never below that of an answer from before the
// read began, unless the data was set back.
func linearizableRead[T response](ctx context.Context, u *Uplink, read func(context.Context) (T, error)) (T, error) {
	before := u.revision.Load()
	r, err := retryRemoteRead(ctx, u, read)
	if err != nil {
		return r, err
	}
	rev := r.GetHeader().GetRevision()
	if now := u.revision.Load(); rev < before && rev < now && u.revision.CompareAndSwap(now, 0) { // else another read has seen it
		if s := u.router.Load(); s != nil {
			s.Forget()
		}
	}
	storeMax(&u.revision, rev)
	u.reads.Proved()
	return r, nil
}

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

// era is the time for which a router has used the same data.
type era struct {
	mu   sync.Mutex
	ctx  context.Context // ends at the next Forget or ReplaceHistory
	end  context.CancelFunc
	told map[*func()]struct{}
}

func (e *era) now() context.Context {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.ctx == nil {
		e.ctx, e.end = context.WithCancel(context.Background())
	}
	return e.ctx
}

// advance ends the current era.
func (e *era) advance() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.ctx != nil {
		e.end()
	}
	e.ctx = nil
}

// OnOtherData makes Forget call f, until stop is called. f must not wait for a call through the router.
func (s *Slot) OnOtherData(f func()) (stop func()) {
	e := &s.era
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.told == nil {
		e.told = map[*func()]struct{}{}
	}
	e.told[&f] = struct{}{}
	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		delete(e.told, &f)
	}
}

// Forget ends everything that depends on the data which the router has used so far. Call it before an [Uplink] connects
// to another cluster. Remote watches end as if their history were compacted, so their owners read again.
func (s *Slot) Forget() {
	e := &s.era
	e.advance()
	e.mu.Lock()
	told := slices.Collect(maps.Keys(e.told))
	e.mu.Unlock()
	s.seen.all.Store(0)
	s.seen.remote.Store(0)
	if o := s.now(); o != nil && o.isRemote {
		o.remote.revision.Store(0)
	}
	for _, f := range told {
		(*f)()
	}
}

// linearizable makes a linearizable read. Its revision is never below that of an answer from before the
// read began, unless the data was set back.
func linearizable[T answer](ctx context.Context, u *Uplink, read func(context.Context) (T, error)) (T, error) {
	before := u.revision.Load()
	r, err := repeated(ctx, u, read)
	if err != nil {
		return r, err
	}
	rev := r.GetHeader().GetRevision()
	if now := u.revision.Load(); rev < before && rev < now && u.revision.CompareAndSwap(now, 0) { // else another read has seen it
		if s := u.router.Load(); s != nil {
			s.Forget()
		}
	}
	raise(&u.revision, rev)
	u.reads.Proved()
	return r, nil
}

package files

import (
	"context"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
)

// An epoch is the period in which a Replicator's directory belongs to one cluster. No reconciliation, fetch or put
// spans two epochs.
type epoch struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	work   sync.WaitGroup
}

func newEpoch(ctx context.Context) *epoch {
	t := &epoch{}
	t.ctx, t.cancel = context.WithCancelCause(ctx)
	return t
}

// enterEpoch admits work that changes the disk. The caller must call work.Done of the result.
func (rep *Replicator) enterEpoch() (*epoch, error) {
	rep.mu.Lock()
	defer rep.mu.Unlock()
	if rep.epoch.ctx.Err() != nil {
		return nil, errExchanged()
	}
	rep.epoch.work.Add(1)
	return rep.epoch, nil
}

func errExchanged() error {
	return problem.Refuse(recipes.ErrClosed, "closed", "the node has stopped replicating files",
		"it is being stopped, or changes to another cluster", "wait for it with peer wait-ready, and try again")
}

// Exchange cancels all fetches and puts, including those of applications, calls move, and reloads the disk. move may
// rename the per-name directories; entries that begin with a dot are ignored. rep may be nil. Calls must not overlap.
func (rep *Replicator) Exchange(move func() error) error {
	all := rep.withApps()
	for _, rep := range all {
		rep.mu.Lock()
		t := rep.epoch
		t.cancel(errExchanged())
		rep.mu.Unlock()
		t.work.Wait()
	}
	err := move()
	for _, rep := range all {
		rep.store.Reload()
		rep.viewSuspect.Store(true)
		rep.settled.Store(false)
		rep.mu.Lock()
		rep.epoch, rep.inventory = newEpoch(rep.ctx), inventory{}
		clear(rep.fetches)
		clear(rep.linkErrs)
		rep.notifier.Broadcast()
		rep.mu.Unlock()
		rep.wake()
	}
	return err
}

// confirmView reports whether names are the keys of the cluster that the node belongs to now. After an Exchange,
// the view may show the former cluster for a moment, and that cluster must not change the new files.
func (r *reconciler) confirmView(ctx context.Context, names map[string]keys) bool {
	if !r.viewSuspect.Load() {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	got, err := r.etcd.Get(ctx, filekeys.FilesPrefix, clientv3.WithPrefix())
	if err != nil {
		return false
	}
	v := newView()
	for _, kv := range got.Kvs {
		v.applyVersion(recipes.Change{Key: string(kv.Key), Value: kv.Value, Revision: kv.ModRevision})
	}
	for name, ks := range names {
		if is := v.names[name].current; is.revision != ks.current.revision || is.Put != ks.current.Put {
			return false
		}
	}
	r.viewSuspect.Store(false)
	return true
}

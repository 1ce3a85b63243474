package files

import (
	"context"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
)

// A tenure is the time for which the directory of a Keeper belongs to one cluster. Rounds, fetches and
// puts run within one tenure.
type tenure struct {
	ctx  context.Context
	end  context.CancelCauseFunc
	work sync.WaitGroup
}

func newTenure(life context.Context) *tenure {
	t := &tenure{}
	t.ctx, t.end = context.WithCancelCause(life)
	return t
}

// useDisk admits work that changes the disk. The caller must call work.Done of the result.
func (k *Keeper) useDisk() (*tenure, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.tenure.ctx.Err() != nil {
		return nil, errExchanged()
	}
	k.tenure.work.Add(1)
	return k.tenure, nil
}

func errExchanged() error {
	return problem.Refuse(recipes.ErrClosed, "closed", "the node has stopped replicating files", "it is being stopped, or changes to another cluster", "wait for it with peer wait-ready, and try again")
}

// Exchange ends all fetches and puts, also of applications, calls move, and then reads the disk again. move may
// rename the directories of names. The Keepers ignore entries whose names begin with a dot. Exchange may be
// called on a nil Keeper. Calls must not overlap.
func (k *Keeper) Exchange(move func() error) error {
	all := k.all()
	for _, k := range all {
		k.mu.Lock()
		t := k.tenure
		t.end(errExchanged())
		k.mu.Unlock()
		t.work.Wait()
	}
	err := move()
	for _, k := range all {
		k.store.Reload()
		k.doubt.Store(true)
		k.settled.Store(false)
		k.mu.Lock()
		k.tenure, k.stock = newTenure(k.life), stock{}
		clear(k.attempts)
		clear(k.stuck)
		k.news.Broadcast()
		k.mu.Unlock()
		k.poke()
	}
	return err
}

// confirm reports whether names are the keys of the cluster that the node belongs to now. After an Exchange,
// the view may show the former cluster for a moment, and that cluster must not change the new files.
func (r *round) confirm(ctx context.Context, names map[string]keys) bool {
	if !r.doubt.Load() {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, tryTimeout)
	defer cancel()
	got, err := r.etcd.Get(ctx, filekeys.FilesPrefix, clientv3.WithPrefix())
	if err != nil {
		return false
	}
	v := newView()
	for _, kv := range got.Kvs {
		v.takeFiles("", recipes.Change{Key: string(kv.Key), Value: kv.Value, Revision: kv.ModRevision})
	}
	for name, ks := range names {
		if is := v.names[name].now; is.revision != ks.now.revision || is.Put != ks.now.Put {
			return false
		}
	}
	r.doubt.Store(false)
	return true
}

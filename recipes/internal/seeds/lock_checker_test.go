//go:build full

package seeds_test

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// A lockChecker sees every acquire, every write and, through a fault-free watch, every deletion, at the instant at
// which it happens: virtual time does not advance while any goroutine can run.
type lockChecker struct {
	t *testing.T
	v *nodetest.VirtualNode

	mu      sync.Mutex
	fence   map[string]int64         // the highest acquired to write, by lock
	written map[string]int64         // the highest written, by lock
	read    map[string]int64         // the highest read, by lock
	held    map[string]*recipes.Held // every holder so far, by key
	ended   map[string]time.Time     // when contexts ended, by key
	order   []*recipes.Held          // every holder so far, in order
	revoked map[string]bool          // leases and keys that were removed externally
	readers map[*recipes.Held]bool
}

func newLockChecker(t *testing.T, v *nodetest.VirtualNode) *lockChecker {
	return &lockChecker{
		t:       t,
		v:       v,
		fence:   map[string]int64{},
		written: map[string]int64{},
		read:    map[string]int64{},
		readers: map[*recipes.Held]bool{},
		held:    map[string]*recipes.Held{},
		revoked: map[string]bool{},
		ended:   map[string]time.Time{},
	}
}

// acquired checks h against all earlier holders and the server. Readers hold a lock together, and learn of it in any
// order.
func (lc *lockChecker) acquired(name string, h *recipes.Held, reads bool) {
	lc.mu.Lock()
	defer lc.mu.Unlock()
	if lc.held[h.Key()] != nil {
		lc.t.Errorf("key %s was acquired twice", h.Key())
	}
	lc.held[h.Key()] = h
	context.AfterFunc(h.Context(context.Background()), func() {
		lc.mu.Lock()
		defer lc.mu.Unlock()
		lc.ended[h.Key()] = time.Now()
	})
	lc.order = append(lc.order, h)
	lc.readers[h] = reads
	if !h.Valid() || lc.isExempt(h) {
		return // lost at the instant it was granted
	}
	if h.Fence() <= lc.fence[name] {
		lc.t.Errorf("%s acquired %q with fence %d after fence %d", h.Key(), name, h.Fence(), lc.fence[name])
	}
	if !reads {
		lc.fence[name] = h.Fence()
	}
	for _, o := range lc.order {
		if o != h && !(reads && lc.readers[o]) && dir(o.Key()) == dir(h.Key()) && o.Valid() && h.Valid() && !lc.isExempt(o) {
			lc.t.Errorf("two valid holders of %q: %s, fence %d, and %s, fence %d", name, o.Key(), o.Fence(), h.Key(), h.Fence())
		}
	}
	// Compare with the server; no virtual time passes. The read is linearizable because the store notifies watchers
	// just before serializable reads see a change.
	r, err := lc.v.Server().Get(context.Background(), dir(h.Key()), clientv3.WithPrefix(),
		clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend))
	if err != nil {
		lc.t.Errorf("read the wait queue: %v", err)
		return
	}
	if !h.Valid() || lc.isExempt(h) {
		return
	}
	ahead := 0 // conflicting claims
	for _, kv := range r.Kvs {
		if string(kv.Key) == h.Key() && kv.CreateRevision == h.Fence() && ahead == 0 {
			return
		}
		if !reads || !strings.Contains(string(kv.Value), `"shared":true`) {
			ahead++
		}
	}
	lc.t.Errorf("%s with fence %d holds %q, but the server has %v in the wait queue", h.Key(), h.Fence(), name, r.Kvs)
}

// write simulates a write to a resource that does not check fences. Valid alone must keep writes in fence order, and
// readers from seeing a later writer's changes. Externally revoked holders are exempt, since they cannot know in time.
func (lc *lockChecker) write(name string, h *recipes.Held) {
	lc.mu.Lock()
	defer lc.mu.Unlock()
	if !h.Valid() || lc.isExempt(h) {
		return
	}
	if lc.readers[h] {
		if h.Fence() < lc.written[name] {
			lc.t.Errorf("a read under a valid lock with fence %d came after a write with %d", h.Fence(), lc.written[name])
		}
		lc.read[name] = max(lc.read[name], h.Fence())
		return
	}
	if last := max(lc.written[name], lc.read[name]); h.Fence() < last {
		lc.t.Errorf("a write under a valid lock with fence %d came after a use with %d", h.Fence(), last)
	}
	lc.written[name] = max(lc.written[name], h.Fence())
}

// contextEnded checks that a lock whose context is done is no longer valid.
func (lc *lockChecker) contextEnded(p *nodetest.Process, h *recipes.Held) {
	if h.Valid() && !p.Crashed() {
		lc.t.Errorf("the context of %s has ended, and it is valid", h.Key())
	}
}

// markRevoked records that h's lease is about to be revoked externally.
func (lc *lockChecker) markRevoked(h *recipes.Held) { lc.markForced(lease(h.Key())) }

// markForced records that a lease or a key is about to be removed externally.
func (lc *lockChecker) markForced(leaseOrKey string) {
	lc.mu.Lock()
	defer lc.mu.Unlock()
	lc.revoked[leaseOrKey] = true
}

// isExempt reports whether h was removed externally, which it cannot know in advance.
func (lc *lockChecker) isExempt(h *recipes.Held) bool {
	return lc.revoked[lease(h.Key())] || lc.revoked[h.Key()]
}

func (lc *lockChecker) randomHolder(r *rand.Rand) *recipes.Held {
	lc.mu.Lock()
	defer lc.mu.Unlock()
	var valid []*recipes.Held
	for _, h := range lc.order {
		if h.Valid() {
			valid = append(valid, h)
		}
	}
	if len(valid) == 0 {
		return nil
	}
	return valid[r.IntN(len(valid))]
}

// watch checks that the holder of each deleted key under prefix already knew of its loss.
func (lc *lockChecker) watch(prefix string) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var done sync.WaitGroup
	ch := lc.v.Server().Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithFilterPut())
	done.Go(func() {
		for r := range ch {
			if err := r.Err(); err != nil {
				lc.t.Errorf("the checker's watch: %v", err)
			}
			for _, e := range r.Events {
				if e.Type == mvccpb.Event_DELETE {
					lc.checkDeleted(string(e.Kv.Key))
				}
			}
		}
	})
	return func() {
		cancel()
		done.Wait()
	}
}

func (lc *lockChecker) checkDeleted(key string) {
	at := time.Now()
	lc.mu.Lock()
	h := lc.held[key]
	valid := h != nil && h.Valid()
	exempt := h == nil || lc.isExempt(h)
	lc.mu.Unlock()
	if exempt {
		return
	}
	time.Sleep(time.Nanosecond) // let the cancellations of this instant complete
	lc.mu.Lock()
	defer lc.mu.Unlock()
	ended, ok := lc.ended[key]
	if valid || !ok || ended.After(at) {
		lc.t.Errorf("%s was deleted at %v: holder valid: %v; context cancelled: %v, at %v", key, at, valid, ok, ended)
	}
}

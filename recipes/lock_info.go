package recipes

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/session"
)

// A LockInfo is a snapshot of a lock.
type LockInfo struct {
	Name    string      `json:"name"`
	Path    string      `json:"path"`    // prefix of its keys; without the last slash, etcdctl lock takes it
	Holders []Contender `json:"holders"` // none if the lock is free; several only if it is shared
	Waiters []Contender `json:"waiters"` // in the order in which they will get it
}

// A Contender holds a lock or waits for it.
type Contender struct {
	Owner string `json:"owner"`          // Options.Owner of its client; empty for foreign claims, such as etcdctl lock's
	Node  string `json:"node,omitempty"` // ID of the node that it uses, if known: machines may share a name
	Fence int64  `json:"fence"`          // the value of Held.Fence, also while it waits

	// Since is when it began to wait, by the clock of its own machine; zero if unknown. It is for
	// display only, since clocks may differ. A holder that did not have to wait has held the lock
	// since then.
	Since time.Time `json:"since,omitzero"`

	Shared bool   `json:"shared,omitempty"` // of an RWMutex: for reading
	Weight int    `json:"weight,omitempty"` // of a semaphore: its number of units
	Key    string `json:"key"`
}

// Info reads the lock's holders and waiters from the server. The result may already be stale: never use it to decide
// who may act.
func (m *Mutex) Info(ctx context.Context) (LockInfo, error) {
	if m.err != nil {
		return LockInfo{}, m.err
	}
	return describeWaitQueue(ctx, m.c, m.req, lockInfo)
}

// Watch yields the lock's state now, and again after each change. Rapid changes may be coalesced. It yields nothing
// while the cluster is unreachable. When ctx is done or the client is closed, the last pair has the error.
func (m *Mutex) Watch(ctx context.Context) iter.Seq2[LockInfo, error] {
	return watchWaitQueue(ctx, m.c, m.req, m.err, lockInfo)
}

// Locks queries the server for all held locks, sorted by name and all at one revision. See Mutex.Info.
func (c *Client) Locks(ctx context.Context) ([]LockInfo, error) {
	return listWaitQueues(ctx, c, session.Lock, lockInfo)
}

func lockInfo(name string, order []session.Entry, lim session.Limit) LockInfo {
	h, w := contenders(session.Lock, order, lim)
	return LockInfo{Name: name, Path: session.Lock.Prefix(name), Holders: h, Waiters: w}
}

// contenders splits a wait queue into those that hold and those that wait.
func contenders(kind *session.Kind, order []session.Entry, lim session.Limit) (holders, waiters []Contender) {
	all := make([]Contender, len(order))
	for i, e := range order {
		all[i] = Contender{Owner: e.Value.Owner, Node: e.Value.Node, Fence: e.Rev, Since: e.Value.Since, Key: e.Key, Shared: e.Value.Shared}
		if kind.HasLimitKey {
			all[i].Weight = e.Value.EffectiveWeight()
		}
	}
	n := kind.Rule(order, lim)
	return all[:n:n], all[n:]
}

// A describer converts a wait queue to its public form. It must not retain the slice.
type describer[T any] func(name string, order []session.Entry, lim session.Limit) T

// describeWaitQueue queries the server for one wait queue.
func describeWaitQueue[T any](ctx context.Context, c *Client, r request, describe describer[T]) (info T, err error) {
	err = c.engine.Retry(ctx, "read the holders of "+r.describe(), func(ctx context.Context) error {
		order, lim, _, err := c.engine.ReadWaitQueue(ctx, r.kind, r.name)
		if err == nil {
			info = describe(r.name, order, lim)
		}
		return err
	})
	return info, err
}

// listWaitQueues queries the server for all wait queues of a kind, as of one revision.
func listWaitQueues[T any](ctx context.Context, c *Client, kind *session.Kind, describe describer[T]) ([]T, error) {
	prefix := kind.RootPrefix()
	var kvs []*mvccpb.KeyValue
	err := c.engine.Retry(ctx, "list every "+kind.Noun, func(ctx context.Context) (err error) {
		kvs, _, err = c.engine.Snapshot(ctx, prefix)
		return err
	})
	if err != nil {
		return nil, err
	}
	byName := map[string]T{}
	for name, own := range groupByName(prefix, kvs) {
		order, lim := session.Parse(kind.LimitKey(name), own)
		byName[name] = describe(name, order, lim)
	}
	all := make([]T, 0, len(byName))
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		all = append(all, byName[name])
	}
	return all, nil
}

// groupByName groups keys by the name of their wait queue. They must be sorted.
func groupByName(prefix string, kvs []*mvccpb.KeyValue) iter.Seq2[string, []*mvccpb.KeyValue] {
	return func(yield func(string, []*mvccpb.KeyValue) bool) {
		for len(kvs) > 0 {
			escaped, _, _ := strings.Cut(strings.TrimPrefix(string(kvs[0].Key), prefix), "/")
			n := slices.IndexFunc(kvs, func(kv *mvccpb.KeyValue) bool { return !strings.HasPrefix(string(kv.Key), prefix+escaped+"/") })
			if n < 0 {
				n = len(kvs)
			}
			if name, ok := session.UnescapeName(escaped); ok && n > 0 && !yield(name, kvs[:n]) {
				return
			}
			kvs = kvs[max(n, 1):] // skip a key that is in no wait queue
		}
	}
}

// watchWaitQueue yields a wait queue now and after each change, from the local cache.
func watchWaitQueue[T any](ctx context.Context, c *Client, r request, err error, describe describer[T]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var none T
		if err != nil {
			yield(none, err)
			return
		}
		open, cancel := wait.MergeCancel(ctx, c.engine.Open)
		defer cancel()
		l := c.engine.WaitQueue(r.kind, r.name)
		defer l.View.Release()
		syncErr := l.View.WaitSynced(open)
		for ; syncErr == nil && open.Err() == nil; syncErr = l.View.WaitSynced(open) {
			var info T
			upToDate, changed := l.Inspect(func(order []session.Entry, lim session.Limit) { info = describe(r.name, order, lim) })
			if upToDate && !yield(info, nil) {
				return
			}
			select {
			case <-changed:
			case <-open.Done():
			}
		}
		if c.engine.Open.Err() != nil {
			yield(none, session.ClosedError())
			return
		}
		yield(none, fmt.Errorf("watch %s: %w", r.describe(), cmp.Or(ctx.Err(), syncErr)))
	}
}

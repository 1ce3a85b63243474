package recipes

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/backlog"
	"github.com/quorate/quorate/recipes/internal/session"
)

const (
	droppedPart = "dropped" // the key that counts the dead letters which MaxDead has dropped, in decimal

	maxDropBatch     = 50                     // dead letters of one transaction; each has up to two keys
	deadTrimInterval = 250 * time.Millisecond // between two trims, since each reads the keys of all dead letters

	minCachedTrim       = 1000        // items from which a trim finds dependent items in the consumer's cache
	cacheCatchUpTimeout = time.Second // how long it waits for that cache
)

var errDeadConflict = errors.New("another process has changed the dead letters")

// trimDeadLoop enforces QueueOptions.MaxDead while the consumer runs.
func (c *consumer) trimDeadLoop() {
	for {
		select {
		case <-c.trimDue:
		case <-c.ctx.Done():
			return
		}
		c.trim(c.ctx, session.RequestTimeout)
		if !wait.Sleep(c.ctx, deadTrimInterval) {
			return
		}
	}
}

// lastTrim is for programs that exit right after creating a dead letter. It also works while the client closes.
func (c *consumer) lastTrim() {
	if len(c.trimDue) > 0 {
		c.trim(c.held.session.Context, consumerStopTimeout)
	}
}

// trim tries trimDead once. After a failure another trim is due.
func (c *consumer) trim(ctx context.Context, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := c.trimDead(ctx); err != nil {
		c.client.engine.Log.Debug("old dead letters are not dropped yet", "queue", c.queue.name, "err", err)
		wait.Signal(c.trimDue)
	}
}

// trimDead drops all dead letters but the latest MaxDead, and those that items wait for. It repeats no request, so
// that it never acts on an old list of the waiting items.
func (c *consumer) trimDead(ctx context.Context) error {
	q := c.queue
	dead, rev, err := q.c.engine.Snapshot(ctx, q.deadKey(""), clientv3.WithKeysOnly())
	if err != nil || len(dead) <= q.opt.MaxDead {
		return err
	}
	slices.SortStableFunc(dead, func(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.ModRevision, b.ModRevision) })
	old := dead[:len(dead)-q.opt.MaxDead]
	err = c.inspectDependents(ctx, rev, func(b *backlog.Backlog) { old = q.withoutDependents(old, b) })
	if err != nil {
		return err
	}
	for chunk := range slices.Chunk(old, maxDropBatch) {
		if err := q.dropCounted(ctx, chunk); err != nil {
			return err
		}
	}
	return nil
}

func (q *queue) withoutDependents(dead []*mvccpb.KeyValue, b *backlog.Backlog) []*mvccpb.KeyValue {
	return slices.DeleteFunc(dead, func(kv *mvccpb.KeyValue) bool {
		return b.HasDependents(string(kv.Key[len(q.deadKey("")):]))
	})
}

// inspectDependents calls inspect with a backlog that has all dependent items as of rev or later. A long queue uses the
// cache if that reaches rev in time. The cache of an idle queue does not, and cannot be told from a stale one.
func (c *consumer) inspectDependents(ctx context.Context, rev int64, inspect func(*backlog.Backlog)) error {
	catchUp, cancel := context.WithTimeout(c.ctx, cacheCatchUpTimeout)
	defer cancel()
	cached := false
	_ = wait.Until(catchUp, func() (bool, <-chan struct{}, error) {
		c.cache.mu.Lock()
		defer c.cache.mu.Unlock()
		long := len(c.cache.backlog.Items) >= minCachedTrim
		cached = long && c.cache.rev >= rev
		if cached {
			inspect(c.cache.backlog)
		}
		return cached || !long, c.cache.changes.Changed(), nil
	})
	if cached {
		return nil
	}
	b, err := c.queue.scanDependents(ctx)
	if err == nil {
		inspect(b)
	}
	return err
}

// dropCounted deletes the dead letters with these keys, and counts them in the same transaction.
func (q *queue) dropCounted(ctx context.Context, dead []*mvccpb.KeyValue) error {
	count, mod, err := q.readDroppedCount(ctx)
	if err != nil {
		return err
	}
	ifs := []clientv3.Cmp{unchanged([]byte(q.prefix+droppedPart), mod)}
	var keys []string
	for _, kv := range dead {
		keys = append(keys, string(kv.Key))
		ifs = append(ifs, unchanged(kv.Key, kv.ModRevision)) // a requeued item needs its payload
	}
	kvs, err := q.c.engine.GetKeys(ctx, keys, 0)
	var ops []clientv3.Op
	var removed []edit
	for _, kv := range kvs {
		if it := q.deadItem(kv); it != nil {
			ops = append(ops, q.deleteDeadOps(kv, it)...)
			removed = append(removed, edit{item: it})
		}
	}
	if err != nil || len(removed) == 0 {
		return err
	}
	ops = append(ops, clientv3.OpPut(q.prefix+droppedPart, strconv.FormatInt(count+int64(len(removed)), 10)))
	r, err := q.c.engine.Etcd.Txn(space.Reserve(ctx)).If(ifs...).Then(ops...).Commit()
	if err != nil {
		return err
	}
	if !r.Succeeded {
		return errDeadConflict
	}
	q.recordRemoved(ctx, removed)
	return nil
}

// readDroppedCount reads the count of dropped dead letters, and the revision of its key.
func (q *queue) readDroppedCount(ctx context.Context) (count, mod int64, err error) {
	r, err := q.c.engine.Etcd.Get(ctx, q.prefix+droppedPart)
	if err != nil || len(r.Kvs) == 0 {
		return 0, 0, err
	}
	count, _ = strconv.ParseInt(string(r.Kvs[0].Value), 10, 64) // any other value counts as 0
	return count, r.Kvs[0].ModRevision, nil
}

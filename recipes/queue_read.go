package recipes

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes/internal/backlog"
)

// retryRead retries read until the server responds.
func (q *queue) retryRead(ctx context.Context, read func(context.Context) error) error {
	if q.err != nil {
		return q.err
	}
	return q.c.engine.Retry(ctx, fmt.Sprintf("read queue %q", q.name), read)
}

// backlogOf builds a backlog from these keys, in their order.
func (q *queue) backlogOf(kvs []*mvccpb.KeyValue) *backlog.Backlog {
	b := backlog.New(q.kind.Gated)
	b.Reset(kvs, len(q.prefix+"q/"), q.c.engine.Clock.Now(), time.Now())
	return b
}

// read returns the queue as the server has it.
func (q *queue) read(ctx context.Context) (b *backlog.Backlog, err error) {
	err = q.retryRead(ctx, func(ctx context.Context) error {
		kvs, _, err := q.c.engine.Snapshot(ctx, q.prefix+"q/")
		b = q.backlogOf(kvs)
		return err
	})
	return b, err
}

// readFirst returns the first n items that are not taken, in the order of delivery. The consumers' keys sort before the
// items' keys, and the items sort roughly in delivery order. So it stops reading once no unread item can come before
// those n.
func (q *queue) readFirst(ctx context.Context, n int) (items []*backlog.Item, err error) {
	prefix := q.prefix + "q/"
	err = q.retryRead(ctx, func(ctx context.Context) error {
		var kvs []*mvccpb.KeyValue
		known, enough := false, n
		err := q.c.engine.Stream(ctx, prefix, clientv3.GetPrefixRangeEnd(prefix), func(part []*mvccpb.KeyValue) bool {
			kvs = append(kvs, part...)
			if len(kvs) >= enough {
				enough = 2 * len(kvs) // so that all checks together cost at most twice the last one
				ref, _ := q.refOf(kvs[len(kvs)-1])
				items, known = q.backlogOf(kvs).First(n, ref)
			}
			return !known
		})
		if err == nil && !known {
			items = q.backlogOf(kvs).Pending()
			items = items[:min(n, len(items))]
		}
		return err
	})
	return items, err
}

func (q *queue) refOf(kv *mvccpb.KeyValue) (ref string, ok bool) {
	root := len(q.itemKey(""))
	if len(kv.Key) <= root || string(kv.Key[:root]) != q.itemKey("") {
		return "", false
	}
	return string(kv.Key[root:]), true
}

const (
	maxPointReads = 2000 // values to read by key; beyond that, one range read fetches all
)

// readSummary returns the queue without most of its untouched items, and the number of those items.
// Untouched items are all ready. It reads only their keys, which the server has in memory. The
// returned queue includes the oldest of them.
func (q *queue) readSummary(ctx context.Context) (b *backlog.Backlog, untouched int, err error) {
	if q.kind.Gated { // whether an item is ready depends on others
		b, err = q.read(ctx)
		return b, 0, err
	}
	err = q.retryRead(ctx, func(ctx context.Context) error {
		items := q.itemKey("")
		kvs, rev, err := q.c.engine.Range(ctx, q.prefix+"q/", items) // the consumers
		if err != nil {
			return err
		}
		untouched = 0
		var oldest *mvccpb.KeyValue
		single := []string{q.pausedKey(), q.limitKey()}
		err = q.c.engine.Stream(ctx, items, clientv3.GetPrefixRangeEnd(items), func(part []*mvccpb.KeyValue) bool {
			for _, kv := range part {
				o, known := backlog.OrderOf(string(kv.Key[len(items):]))
				switch {
				case !known || o.Delayed || kv.ModRevision != kv.CreateRevision:
					single = append(single, string(kv.Key))
					continue
				case oldest == nil || kv.CreateRevision < oldest.CreateRevision:
					oldest = kv
				}
				untouched++
			}
			return len(single) <= maxPointReads
		}, clientv3.WithRev(rev), clientv3.WithKeysOnly())
		switch {
		case err != nil:
			return err
		case len(single) > maxPointReads:
			kvs, _, err = q.c.engine.Snapshot(ctx, q.prefix+"q/")
			b, untouched = q.backlogOf(kvs), 0
			return err
		case oldest != nil:
			single = append(single, string(oldest.Key))
			untouched--
		}
		values, err := q.c.engine.GetKeys(ctx, single, rev)
		b = q.backlogOf(append(kvs, values...))
		return err
	})
	if err == nil && untouched > 0 && b.MaxDependencies > 0 { // dependent items may wait for the untouched items
		b, err = q.read(ctx)
		return b, 0, err
	}
	return b, untouched, err
}

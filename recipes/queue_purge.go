package recipes

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes/internal/backlog"
	"github.com/quorate/quorate/recipes/internal/line"
)

const (
	mostSwept   = 120  // operations of one transaction of a sweep
	mostDeleted = 1000 // keys of one transaction of Delete; a larger one would hold up all other writes
)

// Purge removes all items that nobody has taken, and returns how many. Dead letters stay, and so do
// items that are enqueued meanwhile. It works while the store is full.
//
// It may fail half way. No item that stays then begins before its turn. After a lost answer the
// count is too low.
func (q *Queue[T]) Purge(ctx context.Context) (int, error) {
	done, err := q.q.purge(ctx)
	q.q.noteRemoved(ctx, done)
	return len(done), err
}

func (q *queue) purge(ctx context.Context) ([]edit, error) {
	return q.sweep(ctx, fmt.Sprintf("purge queue %q", q.name), func(ctx context.Context) (es []edit, err error) {
		b, err := q.read(ctx)
		if err != nil {
			return nil, err
		}
		// Each item goes before those that it waits for: followers first, and the youngest first.
		its := b.Next()
		slices.SortFunc(its, func(x, y *backlog.Item) int {
			return cmp.Or(min(len(y.After()), 1)-min(len(x.After()), 1), cmp.Compare(y.Rev, x.Rev), cmp.Compare(y.ID, x.ID))
		})
		for _, it := range its {
			es = append(es, q.removal(it))
		}
		return es, nil
	})
}

// RequeueAll does Requeue for each dead letter, and returns how many there were.
func (q *Queue[T]) RequeueAll(ctx context.Context) (int, error) {
	done, err := q.q.sweepDead(ctx, "requeue", keepFollowers, q.q.revival)
	if len(done) > 0 {
		q.q.wake(ctx, idsOf(done))
	}
	return len(done), err
}

// DropAll does Drop for each dead letter. It returns how many dead letters and waiting items it has
// removed.
func (q *Queue[T]) DropAll(ctx context.Context) (int, error) {
	done, err := q.q.sweepDead(ctx, "drop", removeFollowers, q.q.deadDeletion)
	q.q.noteRemoved(ctx, done)
	return len(done), err
}

func (q *queue) sweepDead(ctx context.Context, verb string, remove bool, ops deadEdit) ([]edit, error) {
	return q.sweep(ctx, fmt.Sprintf("%s the dead letters of queue %q", verb, q.name), func(ctx context.Context) ([]edit, error) {
		return q.deadEdits(ctx, remove, ops, func(*backlog.Item) bool { return true })
	})
}

// sweep carries out the edits that find returns, in their order and many in a transaction. If a key
// has changed meanwhile, it calls find again. As edit does, it ignores keys that came after the first
// call, so it ends beside producers and consumers.
func (q *queue) sweep(ctx context.Context, what string, find func(context.Context) ([]edit, error)) (done []edit, err error) {
	var newest int64
	for first := true; ; first = false {
		es, err := find(ctx)
		if err != nil {
			return done, err
		}
		for _, e := range es {
			if first {
				newest = max(newest, e.made)
			}
		}
		es = slices.DeleteFunc(es, func(e edit) bool { return e.made > newest })
		for ok := true; ok; {
			if len(es) == 0 {
				return done, nil
			}
			var some []edit
			if some, es, ok, err = q.applyFirst(ctx, what, es); err != nil {
				return append(done, some...), err
			}
			done = append(done, some...)
		}
	}
}

// applyFirst carries out the first edits, all or none. One with followers goes alone. ok is false if a
// key has changed.
func (q *queue) applyFirst(ctx context.Context, what string, es []edit) (done, rest []edit, ok bool, err error) {
	if len(es[0].first) > 0 {
		done, err = q.apply(ctx, what, es[0])
		return done, es[1:], len(done) > len(es[0].first), err
	}
	var ifs []clientv3.Cmp
	var ops []clientv3.Op
	for _, e := range es {
		if len(e.first) > 0 || len(ops)+len(e.ops) > mostSwept {
			break
		}
		ifs, ops = append(ifs, clientv3.Compare(clientv3.ModRevision(e.key), "=", e.mod)), append(ops, e.ops...)
	}
	if ok, err = q.commit(ctx, what, ifs, ops); !ok {
		return nil, nil, false, err
	}
	return es[:len(ifs)], es[len(ifs):], true, nil
}

// Delete removes the queue with all its keys: items, dead letters, remembered IDs, limits and a pause.
// It works while the store is full, and for a queue that does not exist. A later enqueue makes the
// queue anew.
//
// The error wraps ErrTaken while the queue has a consumer, or if it changes meanwhile. A process remains
// a consumer for a minute after its last Receive. Like Purge, Delete may fail half way.
func (q *Queue[T]) Delete(ctx context.Context) error { return q.q.delete(ctx) }

func (q *queue) delete(ctx context.Context) error {
	consumers := q.prefix + "q/" + backlog.ConsumerPart
	if n, err := q.count(ctx, "q/"+backlog.ConsumerPart); err != nil {
		return err
	} else if n > 0 {
		return inUseError(q.name, fmt.Sprintf("it has consumers: %d", n),
			"stop them first; "+q.kind.Command("show", q.name)+" names them, and "+q.kind.Command("purge", q.name)+" works while they run")
	}
	// Items go first, each with its payload and its slot, and before the dead letters that they wait for.
	if _, err := q.purge(ctx); err != nil {
		return err
	}
	if _, err := q.sweepDead(ctx, "drop", removeFollowers, q.deadDeletion); err != nil {
		return err
	}
	var kvs []*mvccpb.KeyValue
	var rev int64
	if err := q.ask(ctx, func(ctx context.Context) (err error) {
		kvs, rev, err = q.c.engine.Snapshot(ctx, q.prefix, clientv3.WithKeysOnly())
		return err
	}); err != nil {
		return err
	}
	for some := range slices.Chunk(kvs, mostDeleted) {
		from, end := string(some[0].Key), string(some[len(some)-1].Key)+"\x00"
		// The last two conditions also keep a request that arrives late from deleting newer keys.
		ok, err := q.commit(ctx, fmt.Sprintf("remove queue %q", q.name), []clientv3.Cmp{
			line.Absent(consumers).WithPrefix(),
			clientv3.Compare(clientv3.ModRevision(q.itemKey("")), "<", rev+1).WithPrefix(),
			clientv3.Compare(clientv3.ModRevision(from), "<", rev+1).WithRange(end),
		}, []clientv3.Op{clientv3.OpDelete(from, clientv3.WithRange(end))})
		if err != nil {
			return err
		}
		if !ok {
			return inUseError(q.name, "a process is using it; the items that it had before are removed", "stop its producers and consumers, and remove it again")
		}
	}
	return nil
}

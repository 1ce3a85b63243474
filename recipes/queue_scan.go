package recipes

import (
	"context"
	"path"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/keyrange"
	"github.com/quorate/quorate/recipes/internal/backlog"
)

// No key leads from an item to its dependents, or from an old ItemOptions.ID to its item. These scans find them. Each
// holds what it has found, and one chunk of the queue.

const maxScanBatch = 250 // items that a scan reads by key, or describes, at a time

// A scanKey names the scans that run one at a time, so that concurrent calls do not multiply their memory. Other
// queues, and the other kind of scan, do not wait for them.
type scanKey struct {
	prefix string
	forIDs bool
}

// scanAlone runs scan when this client runs no other with that key.
func (wp *writePath) scanAlone(ctx context.Context, key scanKey, scan func() error) error {
	done := make(chan struct{})
	defer close(done)
	for {
		running, isBusy := wp.scans.LoadOrStore(key, done)
		if !isBusy {
			defer wp.scans.Delete(key)
			return scan()
		}
		select {
		case <-running.(chan struct{}):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// scanDependents returns each dependent item that is in the queue throughout the call. It reads all keys, but only the
// values that backlog.MayHaveDependencies selects.
func (q *queue) scanDependents(ctx context.Context) (b *backlog.Backlog, err error) {
	root := q.itemKey("")
	var dependents []*mvccpb.KeyValue
	visitAll := func(kvs []*mvccpb.KeyValue) bool {
		for _, kv := range kvs {
			if backlog.IsDependent(kv.Value) {
				dependents = append(dependents, kv)
			}
		}
		return true
	}
	err = q.c.writePath.scanAlone(ctx, scanKey{prefix: q.prefix}, func() error {
		// The values are read after the keys. An application's streams share one memory budget, so streams inside
		// streams would wait for each other.
		var sparse []string
		var dense [][2]string // ranges, where those are cheaper than single keys
		err := q.c.engine.Stream(ctx, root, clientv3.GetPrefixRangeEnd(root), func(part []*mvccpb.KeyValue) bool {
			var keys []string
			for _, kv := range part {
				if backlog.MayHaveDependencies(string(kv.Key[len(root):])) {
					keys = append(keys, string(kv.Key))
				}
			}
			if len(keys) > max(len(part)/4, maxScanBatch) {
				dense = append(dense, [2]string{keys[0], keyrange.After(part)})
			} else {
				sparse = append(sparse, keys...)
			}
			return true
		}, clientv3.WithKeysOnly())
		if err != nil {
			return err
		}
		for _, r := range dense {
			if err := q.c.engine.Stream(ctx, r[0], r[1], visitAll); err != nil {
				return err
			}
		}
		for batch := range slices.Chunk(sparse, maxScanBatch) {
			kvs, err := q.c.engine.GetKeys(ctx, batch, 0)
			if err != nil {
				return err
			}
			visitAll(kvs)
		}
		b = q.backlogOf(dependents)
		return nil
	})
	return b, err
}

// searchIDs returns the Refs of the items and of the dead letters that have one of these ItemOptions.IDs, however old.
// It also finds an item by its Ref, in case its key was copied from another queue.
func (q *queue) searchIDs(ctx context.Context, names []string) (queued, dead map[string][]string, err error) {
	search := func(ctx context.Context, root string, rev int64) (map[string][]string, error) {
		refs := map[string][]string{}
		err := q.c.engine.Stream(ctx, root, clientv3.GetPrefixRangeEnd(root), func(kvs []*mvccpb.KeyValue) bool {
			for _, kv := range kvs {
				ref := strings.TrimPrefix(string(kv.Key), root)
				_, l, _, _ := backlog.Decode(kv.Value)
				for _, name := range []string{string(l.ID), ref} {
					if name != "" && slices.Contains(names, name) {
						refs[name] = append(refs[name], ref)
					}
				}
			}
			return true
		}, clientv3.WithRev(rev))
		return refs, err
	}
	err = q.retryRead(ctx, func(ctx context.Context) error {
		return q.c.writePath.scanAlone(ctx, scanKey{prefix: q.prefix, forIDs: true}, func() error {
			_, rev, err := q.c.engine.Range(ctx, q.pausedKey(), "") // one revision, since items move between the two ranges
			if err == nil {
				queued, err = search(ctx, q.itemKey(""), rev)
			}
			if err == nil {
				dead, err = search(ctx, q.deadKey(""), rev)
			}
			return err
		})
	})
	return queued, dead, err
}

// A finishedJob is the position of a dead letter or an outcome in time.
type finishedJob struct {
	enqueued int64 // a revision shortly before; 0 if unknown
	finished int64 // a revision
}

func finishedJobOf(kv *mvccpb.KeyValue) finishedJob {
	order, _ := backlog.OrderOf(path.Base(string(kv.Key)))
	return finishedJob{order.Since, kv.CreateRevision}
}

// preferNewerOutcome returns the Ref of the last stored outcome with that ItemOptions.ID, if its job is known to be both
// enqueued and finished after all the given dead letters. Otherwise it returns their Refs. It returns none if a later job
// has superseded that outcome.
func (q *queue) preferNewerOutcome(ctx context.Context, id string, dead []string) (refs []string, err error) {
	if id == "" { // outcomes of jobs without an ID would match
		return dead, nil
	}
	keys := make([]string, len(dead))
	for i, ref := range dead {
		keys[i] = q.deadKey(ref)
	}
	root := q.outcomeKey("")
	search := func(ctx context.Context) error {
		_, rev, err := q.c.engine.Range(ctx, q.pausedKey(), "")
		if err != nil {
			return err
		}
		letters, err := q.c.engine.GetKeys(ctx, keys, rev)
		if err != nil {
			return err
		}
		var lastDead finishedJob
		for _, kv := range letters {
			j := finishedJobOf(kv)
			lastDead = finishedJob{max(lastDead.enqueued, j.enqueued), max(lastDead.finished, j.finished)}
		}
		refs = dead
		newest, indexed := lastDead.finished, false
		err = q.c.engine.StreamLarge(ctx, root, clientv3.GetPrefixRangeEnd(root), rev, func(kvs []*mvccpb.KeyValue) bool {
			for _, kv := range kvs {
				j := finishedJobOf(kv)
				if j.enqueued >= lastDead.enqueued && j.finished > newest && decodeOutcome("", kv.Value).ID == id {
					newest, refs, indexed = j.finished, []string{string(kv.Key[len(root):])}, isIndexed(kv.Value)
				}
			}
			return true
		})
		if err != nil || !indexed {
			return err
		}
		last, err := q.c.engine.GetKeys(ctx, []string{q.lastOutcomeKey(id)}, rev)
		if len(last) == 0 || string(last[0].Value) != refs[0] {
			refs = nil
		}
		return err
	}
	err = q.retryRead(ctx, func(ctx context.Context) error {
		return q.c.writePath.scanAlone(ctx, scanKey{prefix: q.prefix, forIDs: true}, func() error { return search(ctx) })
	})
	return refs, err
}

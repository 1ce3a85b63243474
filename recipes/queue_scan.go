package recipes

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/keyrange"
	"github.com/quorate/quorate/recipes/internal/backlog"
)

// No key leads from an item to its dependents, or from an old ItemOptions.ID to its item. These scans find them. Each
// holds one chunk of the queue at a time.

const maxScanBatch = 250 // items that a scan reads by key, or describes, at a time

// scanAlone runs scan when no other scan of this client runs, so that concurrent calls do not multiply its memory.
func (q *queue) scanAlone(ctx context.Context, scan func() error) error {
	select {
	case q.c.queueState.scanning <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-q.c.queueState.scanning }()
	return scan()
}

// scanDependents visits each dependent item that is in the queue throughout the call. It reads all keys, but only the
// values that backlog.MayHaveDependencies selects.
func (q *queue) scanDependents(ctx context.Context, visit func(kv *mvccpb.KeyValue, after []string)) error {
	root := q.itemKey("")
	visitAll := func(kvs []*mvccpb.KeyValue) bool {
		for _, kv := range kvs {
			if after := backlog.DependenciesOf(kv.Value); after != nil {
				visit(kv, after)
			}
		}
		return true
	}
	return q.scanAlone(ctx, func() error {
		var valuesErr error
		err := q.c.engine.Stream(ctx, root, clientv3.GetPrefixRangeEnd(root), func(part []*mvccpb.KeyValue) bool {
			var keys []string
			for _, kv := range part {
				if backlog.MayHaveDependencies(string(kv.Key[len(root):])) {
					keys = append(keys, string(kv.Key))
				}
			}
			if len(keys) > max(len(part)/4, maxScanBatch) { // a range is cheaper than that many single keys
				valuesErr = q.c.engine.Stream(ctx, keys[0], keyrange.After(part), visitAll)
				return valuesErr == nil
			}
			for batch := range slices.Chunk(keys, maxScanBatch) {
				part, valuesErr = q.c.engine.GetKeys(ctx, batch, 0)
				if valuesErr != nil {
					return false
				}
				visitAll(part)
			}
			return true
		}, clientv3.WithKeysOnly())
		return cmp.Or(valuesErr, err)
	})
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
		return q.scanAlone(ctx, func() error {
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

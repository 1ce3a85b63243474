package recipes

import (
	"context"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/sharedetcd"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/recipes/internal/backlog"
	"github.com/quorate/quorate/recipes/internal/session"
)

const (
	chaseBatchDelay  = time.Millisecond       // collects the events that have already arrived
	chaseIdleTimeout = 100 * time.Millisecond // without a new dependent item, after which the next scan begins
)

// A seal keeps enqueues from adding items that depend on a tombstone. It marks each item as removed, and then scans for
// its dependents: an enqueue that commits before the mark is found, and a later one fails.
type seal struct {
	q         *queue
	tombstone *backlog.Item
	marked    map[string]bool // by ref; not valid after an error
}

// complete returns the dependent items, in a safe order for their removal, once no enqueue can add another.
func (s *seal) complete(ctx context.Context) ([]*backlog.Item, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	err := s.mark(ctx, s.takeUnmarked([]*backlog.Item{s.tombstone}))
	var events clientv3.WatchChan
	for round := 1; err == nil; round++ {
		if round == 3 { // a producer extends the chain faster than scans can follow
			events = sharedetcd.Watcher(s.q.c.engine.Etcd).Watch(ctx, s.q.itemKey(""), clientv3.WithPrefix(), clientv3.WithFilterDelete())
		}
		var b *backlog.Backlog
		if b, err = s.q.scanDependents(ctx); err != nil {
			break
		}
		dependents := b.Dependents(s.tombstone.Ref)
		unmarked := s.takeUnmarked(dependents)
		if len(unmarked) == 0 {
			return dependents, nil
		}
		if err = s.mark(ctx, unmarked); err == nil && events != nil {
			err = s.chase(ctx, events)
		}
	}
	return nil, err
}

// takeUnmarked returns the items without a mark. The caller must mark them.
func (s *seal) takeUnmarked(items []*backlog.Item) (unmarked []*backlog.Item) {
	for _, it := range items {
		if !s.marked[it.Ref] {
			s.marked[it.Ref] = true
			unmarked = append(unmarked, it)
		}
	}
	return unmarked
}

// mark ignores a rejection, since a store that rejects the marks rejects enqueues too.
func (s *seal) mark(ctx context.Context, items []*backlog.Item) (err error) {
	if len(items) > maxWakeBatch { // otherwise a large cancel that times out would never get past its marks
		if items, err = s.q.omitMarked(ctx, items); err != nil {
			return err
		}
	}
	window := max(s.q.opt.Window, defaultWindow) // the marks must outlast the removal
	if err := s.q.markRemoved(space.Reserve(ctx), items, window); !session.IsRejected(err) {
		return err
	}
	return nil
}

// omitMarked returns the items that have no stored mark. It reads all marks of the queue.
func (q *queue) omitMarked(ctx context.Context, items []*backlog.Item) ([]*backlog.Item, error) {
	root := q.removedKey("")
	stored := map[string]bool{}
	err := q.c.engine.Stream(ctx, root, clientv3.GetPrefixRangeEnd(root), func(kvs []*mvccpb.KeyValue) bool {
		for _, kv := range kvs {
			stored[string(kv.Key[len(root):])] = true
		}
		return true
	}, clientv3.WithKeysOnly())
	return slices.DeleteFunc(items, func(it *backlog.Item) bool { return stored[it.Ref] }), err
}

// chase marks the dependent items that a watch reports, until none comes. It proves nothing: only a scan does.
func (s *seal) chase(ctx context.Context, events clientv3.WatchChan) error {
	var unmarked []*backlog.Item
	timer := time.NewTimer(chaseIdleTimeout)
	defer timer.Stop()
	for {
		select {
		case r, ok := <-events:
			if !ok {
				return s.mark(ctx, unmarked)
			}
			for _, e := range r.Events {
				ref, _ := s.q.refOf(e.Kv)
				_, l, _, _ := backlog.Decode(e.Kv.Value)
				if !s.marked[ref] && slices.ContainsFunc(strings.Fields(l.After), func(after string) bool { return s.marked[after] }) {
					if len(unmarked) == 0 {
						timer.Reset(chaseBatchDelay)
					}
					s.marked[ref] = true
					unmarked = append(unmarked, &backlog.Item{Ref: ref, Value: e.Kv.Value})
				}
			}
		case <-timer.C:
			if err := s.mark(ctx, unmarked); err != nil || len(unmarked) == 0 {
				return err
			}
			unmarked = nil
			timer.Reset(chaseIdleTimeout)
		}
	}
}

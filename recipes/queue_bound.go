package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/session"
)

// A slotCache tracks the used slots of a bounded queue. Each item is put together with the key of a free, numbered
// slot. So the bound is exact, and two enqueues conflict only if they choose the same slot.
type slotCache struct {
	view *session.View

	mu       sync.Mutex
	used     map[int]bool
	reserved map[int]int64 // by this process: 0, or the revision that put the slot
	changes  wait.Notifier
}

func (q *queue) openSlots() *slotCache {
	return session.OpenView(q.c.engine, q.prefix+slotPart, func(v *session.View) *slotCache {
		return &slotCache{view: v, used: map[int]bool{}, reserved: map[int]int64{}}
	})
}

func (s *slotCache) Reset(kvs []*mvccpb.KeyValue, rev int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.used)
	for _, kv := range kvs {
		s.used[s.number(kv)] = true
	}
	for n, put := range s.reserved {
		if s.used[n] || (put != 0 && put <= rev) {
			delete(s.reserved, n)
		}
	}
	s.changes.Broadcast()
}

func (s *slotCache) Invalidate() { s.Reset(nil, math.MaxInt64) }

func (s *slotCache) Apply(events []*clientv3.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range events {
		n := s.number(e.Kv)
		if e.Type == mvccpb.Event_DELETE {
			delete(s.used, n)
		} else {
			s.used[n] = true
			delete(s.reserved, n)
		}
	}
	s.changes.Broadcast()
}

func (s *slotCache) number(kv *mvccpb.KeyValue) int {
	n, _ := strconv.Atoi(string(kv.Key[len(s.view.Prefix):])) // a key that is no number takes no slot
	return n
}

// reserve chooses n slots from 1 to bound that look free, beginning at a random one. It returns
// none if there are too few.
func (s *slotCache) reserve(n, bound int) (ns []int, changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if bound-len(s.used)-len(s.reserved) >= n {
		for i, from := 0, rand.N(bound); i < bound && len(ns) < n; i++ {
			if k := (from+i)%bound + 1; !s.used[k] {
				if _, ok := s.reserved[k]; !ok {
					ns = append(ns, k)
				}
			}
		}
	}
	if len(ns) < n {
		return nil, s.changes.Changed()
	}
	for _, k := range ns {
		s.reserved[k] = 0
	}
	return ns, nil
}

// recordResult records, for reserved slots, the revision that put each, or 0.
func (s *slotCache) recordResult(ns []int, put []int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, n := range ns {
		if _, ok := s.reserved[n]; ok && put[i] != 0 {
			s.reserved[n] = put[i] // until the cache shows it
		} else {
			delete(s.reserved, n)
		}
	}
	s.changes.Broadcast()
}

// reserveSlots reserves slots for n items, or for as many as fit unless all is set. Only a read from the server can
// show that the queue is full.
func (q *queue) reserveSlots(ctx context.Context, s *slotCache, n int, all bool) (ns []int, err error) {
	var full error
	err = q.c.engine.Retry(ctx, fmt.Sprintf("reserve capacity in queue %q", q.name), func(ctx context.Context) error {
		s.view.WaitSynced(ctx)
		for ctx.Err() == nil {
			var changed <-chan struct{}
			ns, changed = s.reserve(n, q.opt.Bound)
			if len(ns) > 0 {
				return nil
			}
			used, err := q.count(ctx, slotPart)
			if err != nil {
				return err
			}
			switch free := q.opt.Bound - used; {
			case free >= n: // the cache was stale
				select {
				case <-changed:
				case <-ctx.Done():
				}
			case all || free <= 0:
				full = fullError(q.name, q.opt.Bound)
				return nil
			default:
				n = free
			}
		}
		return ctx.Err()
	})
	return ns, cmp.Or(err, full)
}

// duplicateReceipts returns receipts for the leading duplicates of a batch, which need no slots. If there are none, it
// returns full.
func (b *batch) duplicateReceipts(ctx context.Context, full error) (rs []Receipt, err error) {
	if b.o.ID == "" || !errors.Is(full, ErrFull) {
		return nil, full
	}
	ids := make([]clientv3.Op, len(b.items))
	for i, it := range b.items {
		ids[i] = clientv3.OpGet(b.q.idKey(it.id))
	}
	err = b.q.c.engine.Retry(ctx, fmt.Sprintf("read the contents of queue %q", b.q.name), session.WithAttemptTimeout(func(ctx context.Context) error {
		r, err := b.q.c.engine.Etcd.Txn(ctx).Then(ids...).Commit()
		if err != nil {
			return err
		}
		for i, it := range b.items {
			if len(session.RangeKVs(r, i)) == 0 {
				break
			}
			rs = append(rs, it.receipt(r.Responses[i]))
		}
		return nil
	}))
	isPartlyUnknown := b.unconfirmed && len(rs) < len(b.items)
	if err != nil || len(rs) == 0 || isPartlyUnknown {
		return nil, cmp.Or(err, full)
	}
	b.items = b.items[:len(rs)]
	return rs, nil
}

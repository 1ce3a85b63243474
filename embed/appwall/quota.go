package appwall

import (
	"context"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

const (
	history   = 30 * time.Second       // how long the store keeps what was overwritten or deleted
	fillEvery = 100 * time.Millisecond // how often writes check how full the database is
	leaseCost = 256                    // bytes; a lease takes memory and space, also without keys
)

// keyCost returns the bytes that one version of a key takes, including its revision numbers.
func keyCost(key, value []byte) int64 { return int64(len(key) + len(value) + 32) }

// A Shortage says why writes of an application are refused.
type Shortage int

const (
	NoShortage Shortage = iota
	OverQuota           // the application has used up its own quota
	StoreFull           // three quarters of the database are in use; the rest is kept for the cluster itself
)

// quota bounds what an application stores, history included: writing one key again and again fills the
// store as well. While clients write, quota counts the stored bytes every 30 s. In between it adds up
// the writes of this node.
type quota struct {
	most  int64
	count func(context.Context) (int64, error)                 // returns the application's current bytes, without history
	fill  func(context.Context) (inUse, most int64, err error) // measures the database; most is 0 if it has no quota
	now   func() time.Time

	mu       sync.Mutex
	counting bool
	counted  time.Time
	size     int64 // bytes without history, at the last count
	past     int64 // upper bound for the bytes of history, at the last count
	written  int64 // bytes written since the last count

	filling bool
	filled  time.Time
	room    int64 // bytes that applications may still add to the database
	bounded bool  // the database has a quota

	short   Shortage // the reason for the last refusal of a write
	shortAt time.Time
}

// take charges a write to the quota, or refuses it with etcd's own error.
func (q *quota) take(ctx context.Context, cost int64) error {
	if cost == 0 {
		return nil
	}
	if err := q.refresh(ctx); err != nil {
		return err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.size+q.past+q.written+cost > q.most:
		q.short, q.shortAt = OverQuota, q.now()
	case q.bounded && cost > q.room:
		q.short, q.shortAt = StoreFull, q.now()
	default:
		q.written += cost
		q.room -= cost
		return nil
	}
	return rpctypes.ErrGRPCNoSpace
}

// refund returns the cost of a write to the quota if the write did not happen.
func (q *quota) refund(cost int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.written = max(0, q.written-cost)
}

// refresh reloads the figures that are out of date. One caller asks the store, and the others use
// the old figures meanwhile. If there are no figures yet, each caller asks.
func (q *quota) refresh(ctx context.Context) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if now := q.now(); q.counted.IsZero() || !q.counting && now.Sub(q.counted) >= history {
		before, last := q.written, q.counted
		q.counting = true
		q.mu.Unlock()
		size, err := q.count(ctx)
		q.mu.Lock()
		if q.counting = false; err != nil {
			return err
		}
		if q.counted.Equal(last) {
			q.past = 0
			if now.Sub(last) < 2*history { // otherwise the history of the last write is already gone
				q.past = max(0, q.size+before-size)
			}
			q.size, q.written, q.counted = size, max(0, q.written-before), now
		}
	}
	if now := q.now(); q.filled.IsZero() || !q.filling && now.Sub(q.filled) >= fillEvery {
		q.filling = true
		q.mu.Unlock()
		inUse, most, err := q.fill(ctx)
		q.mu.Lock()
		if q.filling = false; err != nil {
			return err
		}
		q.room, q.bounded, q.filled = most/4*3-inUse, most > 0, now
	}
	return nil
}

// used returns the bytes that currently count against the quota.
func (q *quota) used(ctx context.Context) (int64, error) {
	if err := q.refresh(ctx); err != nil {
		return 0, err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.size + q.past + q.written, nil
}

// Shortage says why this node has refused a write of the application in the last 30 s.
func (w *World) Shortage() Shortage {
	q := &w.quota
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.now().Sub(q.shortAt) >= history {
		return NoShortage
	}
	return q.short
}

func (w *World) count(ctx context.Context) (int64, error) {
	u, err := w.part.Usage(ctx)
	return u.Bytes, err
}

func (w *World) fill(ctx context.Context) (inUse, most int64, err error) {
	s, err := w.maintenance.Status(ctx, &pb.StatusRequest{})
	return s.GetDbSizeInUse(), s.GetDbSizeQuota(), err
}

package appwall

import (
	"context"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/internal/bounds"
	"github.com/quorate/quorate/internal/space"
)

const (
	history                   = 30 * time.Second       // how long the store keeps what was overwritten or deleted
	fillEvery                 = 100 * time.Millisecond // how often writes check how full the database is
	leastReserve, mostReserve = 1 << 20, 16 << 20      // bytes; see reserve

	countPerSecond = 4 << 20         // limit on the average read rate of counts, in bytes
	countRefused   = 5 * time.Second // the least time between two counts while writes are refused
	countAtLeast   = 5 * time.Minute // however large the data is
	quickCount     = 32 << 20        // bytes in use up to which a count takes only moments

	leaseCost = 256 // bytes; a lease takes memory and space, also without keys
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
// store as well. While clients write, quota counts the stored bytes every 30 s, or less often if they are
// many. In between it adds up the writes of this node. A count reads all values, so it runs in the background.
type quota struct {
	most    int64
	request int64                                                // see Config.MaxRequest
	count   func(context.Context) (int64, error)                 // returns the application's current bytes, without history
	fill    func(context.Context) (inUse, most int64, err error) // measures the database; most is 0 if it has no quota
	now     func() time.Time
	apart   func(func(context.Context)) // runs a count in the background
	often   bool                        // see Config.CountOften

	mu       sync.Mutex
	counting *count // nil while none runs
	counted  time.Time
	wrote    time.Time // when the last write was charged
	size     int64     // bytes without history, at the last count
	past     int64     // upper bound for the bytes of history, at the last count
	drops    []drop    // the parts of past, oldest first
	written  int64     // bytes written since the last count

	// The bytes that space-freeing writes have taken beyond the quota.
	borrowed int64 // since the last count
	kept     int64 // before that, as far as it is still stored

	largest int64     // the largest key with its value that was counted or written
	asked   time.Time // when a read last had the bytes counted

	filling bool
	filled  time.Time
	inUse   int64 // bytes of the whole database
	room    int64 // bytes that applications may still add to the database
	bounded bool  // the database has a quota

	short   Shortage // the reason for the last refusal of a write
	shortAt time.Time
	refused int64 // the cost of that write
}

// A drop is bytes that were overwritten or deleted before a count. They are history for a while.
type drop struct {
	bytes   int64
	counted time.Time
}

// A count is one reading of the application's bytes.
type count struct {
	done chan struct{}
	err  error // valid once done is closed
}

// reserve returns the bytes that space-freeing writes may take beyond the quota between two counts. To drain a queue, a
// worker writes about as much as the queue holds, and all that is history at first. The reserve does not depend on the
// stored bytes: they may be far above a quota that was lowered.
func (q *quota) reserve() int64 { return max(leastReserve, 2*min(q.most, mostReserve/2)) }

// take charges a write to the quota, or refuses it with an error that wraps etcd's own.
func (q *quota) take(ctx context.Context, cost int64) error {
	if cost == 0 {
		return nil
	}
	if err := q.refresh(ctx, cost); err != nil {
		return err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	short := NoShortage
	switch {
	case q.over(cost):
		short = OverQuota
	case q.bounded && cost > q.room:
		short = StoreFull
	}
	// The caller sets the mark, so it cannot be trusted. The reserve closes once such writes have left that many bytes
	// stored.
	if short != NoShortage && space.MayUseReserve(ctx) && q.borrowed+cost <= q.reserve() && q.kept <= q.reserve() {
		q.borrowed += cost
		short = NoShortage
	}
	if short == NoShortage {
		q.written += cost
		q.room -= cost
		q.wrote = q.now()
		q.largest = max(q.largest, min(cost, max(q.request, bounds.UsualRequest)))
		return nil
	}
	q.short, q.shortAt, q.refused = short, q.now(), cost
	if short == OverQuota {
		return space.ErrQuotaFull
	}
	return rpctypes.ErrGRPCNoSpace
}

func (q *quota) over(cost int64) bool { return q.size+q.past+q.written+cost > q.most }

// every is the usual time between two counts.
func (q *quota) every() time.Duration {
	if q.often {
		return history
	}
	return min(countAtLeast, max(history, time.Duration(q.size/countPerSecond)*time.Second))
}

// due reports whether the bytes must be counted before a write of that cost. Only a count finds out that history
// is gone, so it comes early when writes have taken half of what was free. While writes are refused it comes
// often, so that they resume soon after a delete.
func (q *quota) due(cost int64) bool {
	age, tight := q.now().Sub(q.counted), 2*(q.past+q.written+cost) >= q.most-q.size || q.borrowed > 0
	return q.counted.IsZero() || age >= q.every() || (age >= history && tight) ||
		(cost > 0 && q.over(cost) && age >= max(countRefused, time.Duration(q.size/countPerSecond)*time.Second))
}

// sizes returns upper bounds for the bytes of all keys, and of the largest one. They lack what other nodes
// have written since the last count. count says that the caller should refresh them, in the background.
func (q *quota) sizes() (all, largest int64, count bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := q.now()
	count = now.Sub(q.counted) >= q.every() && now.Sub(q.asked) >= history
	if count {
		q.asked = now
	}
	if now.Sub(q.counted) >= q.every()+history {
		return max(q.most, q.size), max(q.largest, q.request, bounds.UsualRequest), count
	}
	return q.size + q.written, q.largest, count
}

// refund returns the cost of a write to the quota if the write did not happen.
func (q *quota) refund(cost int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.written = max(0, q.written-cost)
}

// refresh reloads the figures that are out of date, before a write of that cost. The write waits for a count only
// if the old figures would refuse it, or if they say nothing any more and a count takes only moments.
func (q *quota) refresh(ctx context.Context, cost int64) error {
	q.mu.Lock()
	if now := q.now(); q.filled.IsZero() || (!q.filling && now.Sub(q.filled) >= fillEvery) { // the others use the old figures meanwhile
		q.filling = true
		q.mu.Unlock()
		inUse, most, err := q.fill(ctx)
		q.mu.Lock()
		q.filling = false
		if err != nil {
			q.mu.Unlock()
			return err
		}
		q.inUse, q.room, q.bounded, q.filled = inUse, most/4*3-inUse, most > 0, now
	}
	if q.counting == nil && q.due(cost) {
		q.begin()
	}
	c, unknown := q.counting, q.counted.IsZero() || q.now().Sub(q.counted) >= q.every()+history
	waits := q.over(cost) || (unknown && (q.inUse <= quickCount || cost == 0))
	q.mu.Unlock()
	if c == nil || !waits {
		return nil
	}
	select {
	case <-c.done:
		return c.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// begin starts a count. The caller holds q.mu.
func (q *quota) begin() {
	c, now, before, last, wrote := &count{done: make(chan struct{})}, q.now(), q.written, q.counted, q.wrote
	q.counting = c
	q.apart(func(ctx context.Context) {
		defer close(c.done)
		ctx, cancel := context.WithTimeout(ctx, countAtLeast)
		defer cancel()
		size, err := q.count(ctx)
		q.mu.Lock()
		defer q.mu.Unlock()
		q.counting, c.err = nil, err
		if err != nil {
			return
		}
		q.drops = slices.DeleteFunc(q.drops, func(d drop) bool { return now.Sub(d.counted) >= history })
		if now.Sub(last) < 2*history || now.Sub(wrote) < history { // otherwise the history of the last write is already gone
			q.drops = append(q.drops, drop{max(0, q.size+before-size), now})
		}
		q.past = 0
		for _, d := range q.drops {
			q.past += d.bytes
		}
		q.kept = max(0, q.kept+min(q.borrowed, size-q.size))
		if size <= q.most && q.room > 0 {
			q.kept = 0
		}
		q.borrowed = 0
		q.size = size
		q.written = max(0, q.written-before)
		q.counted = now
	})
}

// used returns the bytes that currently count against the quota.
func (q *quota) used(ctx context.Context) (int64, error) {
	if err := q.refresh(ctx, 0); err != nil {
		return 0, err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.size + q.past + q.written, nil
}

// Shortage says why this node has refused a write of the application in the last 30 s, unless that write
// would fit now.
func (w *World) Shortage() Shortage {
	q := &w.quota
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.now().Sub(q.shortAt) >= history || (q.short == OverQuota && !q.over(q.refused)) || (q.short == StoreFull && q.refused <= q.room) {
		return NoShortage
	}
	return q.short
}

func (w *World) count(ctx context.Context) (int64, error) {
	u, err := w.part.Usage(ctx)
	if q := &w.quota; err == nil {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.largest = u.largest
	}
	return u.Bytes, err
}

func (w *World) fill(ctx context.Context) (inUse, most int64, err error) {
	s, err := w.maintenance.Status(ctx, &pb.StatusRequest{})
	return s.GetDbSizeInUse(), s.GetDbSizeQuota(), err
}

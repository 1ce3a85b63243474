package tenant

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
	historyRetention       = 30 * time.Second       // how long the store keeps what was overwritten or deleted
	dbSizeInterval         = 100 * time.Millisecond // how often writes check how full the database is
	minReserve, maxReserve = 1 << 20, 16 << 20      // bytes; see reserve

	countBytesPerSecond = 4 << 20         // limit on the average read rate of counts, in bytes
	minCountInterval    = 5 * time.Second // applies while writes are rejected
	maxCountInterval    = 5 * time.Minute // however large the data is
	fastCountBytes      = 32 << 20        // bytes in use up to which a count takes only moments

	leaseCost = 256 // bytes; a lease takes memory and space, also without keys
)

// keyCost returns the bytes that one version of a key takes, including its revision numbers.
func keyCost(key, value []byte) int64 { return int64(len(key) + len(value) + 32) }

// A Shortage reports why writes of an application are refused.
type Shortage int

const (
	NoShortage Shortage = iota
	OverQuota           // the application has used up its own quota
	StoreFull           // three quarters of the database are in use; the rest is kept for the cluster itself
)

// quota bounds what an application stores, history included: writing one key repeatedly fills the store as well. While
// clients write, quota counts the stored bytes every 30 s, or less often if they are many. In between it adds up the
// writes of this node. A count reads all values, so it runs in the background.
type quota struct {
	limit      int64
	maxRequest int64                                                // see Config.MaxRequest
	count      func(context.Context) (int64, error)                 // returns the application's current bytes, without history
	dbSize     func(context.Context) (inUse, most int64, err error) // measures the database; most is 0 if it has no quota
	now        func() time.Time
	spawn      func(func(context.Context)) // runs a count in the background
	countOften bool                        // see Config.CountOften

	mu           sync.Mutex
	counting     *countJob // nil while none runs
	countedAt    time.Time
	lastWrite    time.Time      // when the last write was charged
	size         int64          // bytes without history, at the last count
	historyBytes int64          // upper bound for the bytes of history, at the last count
	history      []historyChunk // the parts of historyBytes, oldest first
	written      int64          // bytes written since the last count

	// The bytes that space-freeing writes have taken beyond the quota.
	borrowed int64 // since the last count
	retained int64 // before that, as far as it is still stored

	largest          int64     // the largest key with its value that was counted or written
	countRequestedAt time.Time // by a read

	sampling   bool
	sampledAt  time.Time
	inUse      int64 // bytes of the whole database
	available  int64 // bytes that applications may still add to the database
	hasDBQuota bool  // the database has a quota

	shortage     Shortage // the reason for the last refusal of a write
	shortageAt   time.Time
	rejectedCost int64 // the cost of that write
}

// A historyChunk is the bytes that were overwritten or deleted before a count, and await compaction.
type historyChunk struct {
	bytes     int64
	countedAt time.Time
}

// A countJob is one scan of the application's keys.
type countJob struct {
	done chan struct{}
	err  error // valid once done is closed
}

// reserve returns the bytes that space-freeing writes may take beyond the quota between two counts. To drain a queue, a
// worker writes about as much as the queue holds, and all that is history at first. The reserve does not depend on the
// stored bytes: they may be far above a quota that was lowered.
func (q *quota) reserve() int64 { return max(minReserve, 2*min(q.limit, maxReserve/2)) }

// charge charges a write to the quota, or refuses it with an error that wraps etcd's own.
func (q *quota) charge(ctx context.Context, cost int64) error {
	if cost == 0 {
		return nil
	}
	if err := q.refresh(ctx, cost); err != nil {
		return err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	shortage := NoShortage
	switch {
	case q.wouldExceed(cost):
		shortage = OverQuota
	case q.hasDBQuota && cost > q.available:
		shortage = StoreFull
	}
	// The caller sets the reserve flag, so it cannot be trusted. The reserve closes once such writes have left that
	// many bytes stored.
	fitsReserve := q.borrowed+cost <= q.reserve() && q.retained <= q.reserve()
	if shortage != NoShortage && space.MayUseReserve(ctx) && fitsReserve {
		q.borrowed += cost
		shortage = NoShortage
	}
	if shortage == NoShortage {
		q.written += cost
		q.available -= cost
		q.lastWrite = q.now()
		q.largest = max(q.largest, min(cost, max(q.maxRequest, bounds.DefaultRequestBytes)))
		return nil
	}
	q.shortage = shortage
	q.shortageAt = q.now()
	q.rejectedCost = cost
	if shortage == OverQuota {
		return space.ErrQuotaFull
	}
	return rpctypes.ErrGRPCNoSpace
}

func (q *quota) wouldExceed(cost int64) bool { return q.size+q.historyBytes+q.written+cost > q.limit }

func (q *quota) countInterval() time.Duration {
	if q.countOften {
		return historyRetention
	}
	return min(maxCountInterval, max(historyRetention, time.Duration(q.size/countBytesPerSecond)*time.Second))
}

// countDue reports whether the bytes must be counted before a write of that cost. Only a count reveals that history was
// compacted, so it is due early once writes have used half of the free quota. While writes are rejected it is due
// often, so that they resume soon after a delete.
func (q *quota) countDue(cost int64) bool {
	age := q.now().Sub(q.countedAt)
	tight := 2*(q.historyBytes+q.written+cost) >= q.limit-q.size || q.borrowed > 0
	switch {
	case q.countedAt.IsZero(), age >= q.countInterval():
		return true
	case age >= historyRetention && tight:
		return true
	}
	rejected := cost > 0 && q.wouldExceed(cost)
	return rejected && age >= max(minCountInterval, time.Duration(q.size/countBytesPerSecond)*time.Second)
}

// sizes returns upper bounds for the bytes of all keys, and of the largest one. They lack what other nodes have written
// since the last count. If stale is true, the caller should refresh them in the background.
func (q *quota) sizes() (all, largest int64, stale bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := q.now()
	stale = now.Sub(q.countedAt) >= q.countInterval() && now.Sub(q.countRequestedAt) >= historyRetention
	if stale {
		q.countRequestedAt = now
	}
	if now.Sub(q.countedAt) >= q.countInterval()+historyRetention {
		return max(q.limit, q.size), max(q.largest, q.maxRequest, bounds.DefaultRequestBytes), stale
	}
	return q.size + q.written, q.largest, stale
}

// refund returns the cost of a write to the quota if the write did not happen.
func (q *quota) refund(cost int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.written = max(0, q.written-cost)
}

// refresh reloads stale figures before a write of that cost. The write waits for a count only if the old figures would
// reject it, or if they are too old to use and a count is fast.
func (q *quota) refresh(ctx context.Context, cost int64) error {
	q.mu.Lock()
	if now := q.now(); q.sampledAt.IsZero() || (!q.sampling && now.Sub(q.sampledAt) >= dbSizeInterval) { // the others use the old figures meanwhile
		q.sampling = true
		q.mu.Unlock()
		inUse, limit, err := q.dbSize(ctx)
		q.mu.Lock()
		q.sampling = false
		if err != nil {
			q.mu.Unlock()
			return err
		}
		q.inUse = inUse
		q.available = limit/4*3 - inUse
		q.hasDBQuota = limit > 0
		q.sampledAt = now
	}
	if q.counting == nil && q.countDue(cost) {
		q.startCount()
	}
	c := q.counting
	unknown := q.countedAt.IsZero() || q.now().Sub(q.countedAt) >= q.countInterval()+historyRetention
	worthWaiting := q.inUse <= fastCountBytes || cost == 0
	waits := q.wouldExceed(cost) || (unknown && worthWaiting)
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

// startCount starts a count. The caller holds q.mu.
func (q *quota) startCount() {
	c := &countJob{done: make(chan struct{})}
	now := q.now()
	before := q.written
	last := q.countedAt
	wrote := q.lastWrite
	q.counting = c
	q.spawn(func(ctx context.Context) {
		defer close(c.done)
		ctx, cancel := context.WithTimeout(ctx, maxCountInterval)
		defer cancel()
		size, err := q.count(ctx)
		q.mu.Lock()
		defer q.mu.Unlock()
		q.counting, c.err = nil, err
		if err != nil {
			return
		}
		q.history = slices.DeleteFunc(q.history, func(d historyChunk) bool { return now.Sub(d.countedAt) >= historyRetention })
		if now.Sub(last) < 2*historyRetention || now.Sub(wrote) < historyRetention { // otherwise the history of the last write is already gone
			q.history = append(q.history, historyChunk{max(0, q.size+before-size), now})
		}
		q.historyBytes = 0
		for _, d := range q.history {
			q.historyBytes += d.bytes
		}
		q.retained = max(0, q.retained+min(q.borrowed, size-q.size))
		if size <= q.limit && q.available > 0 {
			q.retained = 0
		}
		q.borrowed = 0
		q.size = size
		q.written = max(0, q.written-before)
		q.countedAt = now
	})
}

// used returns the bytes that currently count against the quota.
func (q *quota) used(ctx context.Context) (int64, error) {
	if err := q.refresh(ctx, 0); err != nil {
		return 0, err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.size + q.historyBytes + q.written, nil
}

// Shortage reports why this node has refused a write of the application in the last 30 s, unless that write
// would fit now.
func (ns *Namespace) Shortage() Shortage {
	q := &ns.quota
	q.mu.Lock()
	defer q.mu.Unlock()
	quotaFreed := q.shortage == OverQuota && !q.wouldExceed(q.rejectedCost)
	storeFreed := q.shortage == StoreFull && q.rejectedCost <= q.available
	if q.now().Sub(q.shortageAt) >= historyRetention || quotaFreed || storeFreed {
		return NoShortage
	}
	return q.shortage
}

func (ns *Namespace) countBytes(ctx context.Context) (int64, error) {
	u, err := ns.part.Usage(ctx)
	if q := &ns.quota; err == nil {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.largest = u.largest
	}
	return u.Bytes, err
}

func (ns *Namespace) dbSize(ctx context.Context) (inUse, limit int64, err error) {
	s, err := ns.maintenance.Status(ctx, &pb.StatusRequest{})
	return s.GetDbSizeInUse(), s.GetDbSizeQuota(), err
}

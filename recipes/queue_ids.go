package recipes

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/recipes/internal/backlog"
	"github.com/quorate/quorate/recipes/internal/line"
)

// queueing is what all queues of a client share.
type queueing struct {
	c *Client

	// What adds data never shares a transaction or a line with what frees space. So a settlement does
	// not wait behind a flood, and no new data gets into the reserve of a full store.
	writes  *writes
	settles *writes // may use the reserve

	process string // random part of its items' IDs
	reached reached
	items   atomic.Uint64 // counts its batches of messages
	refs    atomic.Uint64 // counts its items, from a random number on

	mu        sync.Mutex
	windows   map[time.Duration]*window
	receivers map[receiving]*receiver
}

func newQueueing(c *Client) *queueing {
	b := make([]byte, 6+8)
	rand.Read(b) // never fails
	q := &queueing{
		c: c, writes: newWrites(space.Named(c.engine.Context), c), settles: newWrites(space.Reserve(c.engine.Context), c),
		process: hex.EncodeToString(b[:6]), windows: map[time.Duration]*window{}, receivers: map[receiving]*receiver{},
	}
	q.refs.Store(binary.BigEndian.Uint64(b[6:]) >> 28)
	return q
}

// nextID returns an ID that no other item ever has. IDs with the same since and options are in
// the order of the calls, which orders the items of one transaction.
func (q *queueing) nextID(o ItemOptions, since int64) string {
	return backlog.NewID(o.Priority, since, o.Delay > 0 || len(o.After) > 0, q.process, q.items.Add(1))
}

// nextRef is nextID for an item of this queue.
func (q *queue) nextRef(o ItemOptions, since int64) string {
	s := q.c.queueing
	return backlog.NewRef(q.prefix, o.Priority, since, o.Delay > 0 || len(o.After) > 0, s.process, s.refs.Add(1))
}

// reached is a revision that the store has reached. An old revision is correct too, but a search
// for the first items of a queue then reads more.
type reached struct {
	rev  atomic.Int64
	when atomic.Int64 // a line.Instant
}

const (
	reachedFor  = 10 * time.Second
	reachedWait = 100 * time.Millisecond
)

// note records the revision of an answer. It may be lower than the one before: the cluster can get
// other data.
func (r *reached) note(rev int64, now line.Instant) {
	r.rev.Store(rev)
	r.when.Store(int64(now))
}

// revision returns the revision of the last answer. If that answer is old, it asks the nearest
// member, which needs no majority.
func (r *reached) revision(ctx context.Context, e *line.Engine, now line.Instant) int64 {
	when := r.when.Load()
	if when != 0 && now-line.Instant(when) < line.Instant(reachedFor) || !r.when.CompareAndSwap(when, max(int64(now), 1)) {
		return r.rev.Load()
	}
	ctx, cancel := context.WithTimeout(ctx, reachedWait)
	defer cancel()
	if a, err := e.Etcd.Get(ctx, line.ProofKey, clientv3.WithKeysOnly(), clientv3.WithSerializable()); err == nil {
		r.rev.Store(a.Header.GetRevision())
	}
	return r.rev.Load()
}

const mostRemembered = 1000 // IDs on one lease; all their keys are deleted in one transaction

// A window remembers IDs for some time, on leases that nobody keeps alive. It takes a new lease
// for every quarter of that time. Close does not revoke them.
type window struct {
	lock  chan struct{} // a lock that can be waited for with a context
	lease clientv3.LeaseID
	since line.Instant // a moment before its grant
	ids   int
}

// windowLease returns a lease for n more IDs, which remembers them for at least d if they are
// put by fresh. gone is a lease that the server has reported as gone.
func (q *queueing) windowLease(ctx context.Context, d time.Duration, n int, gone clientv3.LeaseID) (lease clientv3.LeaseID, fresh line.Instant, err error) {
	q.mu.Lock()
	w := q.windows[d]
	if w == nil {
		w = &window{lock: make(chan struct{}, 1)}
		q.windows[d] = w
	}
	q.mu.Unlock()
	select {
	case w.lock <- struct{}{}:
	case <-ctx.Done():
		return 0, 0, ctx.Err()
	}
	defer func() { <-w.lock }()
	if now := q.c.engine.Clock.Now(); w.lease == gone || now-w.since > line.Instant(d/4) || w.ids >= mostRemembered {
		ttl := (d + d/4 + 2*time.Second - 1) / time.Second
		err := q.c.engine.Ask(ctx, "take a lease to remember IDs on", line.Bounded(func(ctx context.Context) error {
			now = q.c.engine.Clock.Now()
			r, err := q.c.engine.Etcd.Grant(space.Named(ctx), int64(ttl)) // if the answer is lost, the lease expires by itself
			if err == nil {
				w.lease = r.ID
			}
			return err
		}))
		if err != nil {
			return 0, 0, err
		}
		w.since, w.ids = now, 0
	}
	w.ids += n
	return w.lease, w.since + line.Instant(d/4), nil
}

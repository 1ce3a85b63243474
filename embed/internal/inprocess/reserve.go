package inprocess

import (
	"context"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

// etcd's alarm stops every write with a put, and a worker needs a few of those before it can delete an item. So writes
// that add are refused before the file reaches the quota. The last sixteenth of the quota is a reserve for the writes
// that free space; see package space.

// Sizes describe a database, in bytes.
type Sizes struct{ File, InUse, Quota int64 }

// Available returns how many bytes a write may add, with or without the reserve.
//
// It counts the bytes in use, because later writes reuse the pages of deleted keys. But etcd's alarm depends on the
// file size, and a write may not fit into scattered pages. So a file near the quota must also have many free pages. The
// last quarter of the reserve is for the tombstones of deletes, which are never rejected.
func (s Sizes) Available(reserve bool) int64 {
	reserved, free := s.Quota/16, s.File-s.InUse
	if reserve {
		return min(s.Quota-reserved/4-s.InUse, max(s.Quota-reserved/4-s.File, free-reserved/2))
	}
	return min(s.Quota-reserved-s.InUse, max(s.Quota-reserved/2-s.File, free-2*reserved))
}

// maxCommitLag is how long a write may be missing from the sizes. Near its quota or under load, a member
// commits every 500 ms. A virtual member commits every second.
const maxCommitLag = 1500 * time.Millisecond

// ampleSpace is more than is written between two commits, in bytes.
const ampleSpace = 192 << 20

// ledger counts the writes that the database's sizes do not show yet. Without it, a fast writer would fill the whole
// reserve between two commits.
type ledger struct {
	mu           sync.Mutex
	inFlight     int64     // bytes of the admitted writes that have not returned; a commit may come before they are applied
	inUse        int64     // the sizes have not changed since they showed this
	uncommitted  int64     // bytes of the writes that have returned since then
	lastReturned time.Time // when the last of those has returned
	lastRejected int64     // the cost of the last rejected write that adds data; not reset by a smaller write that fits
}

// admit reports whether a write of that cost fits, and counts it if so. If that depends on uncommitted writes, it waits
// for the next commit. The caller calls done, if it is not nil, once the write has returned.
func (l *ledger) admit(ctx context.Context, reserve bool, cost int64, sizes func() Sizes) (fits bool, done func(), err error) {
	for {
		s := sizes()
		if s.Available(false) > ampleSpace {
			return true, nil, nil
		}
		switch fits, known := l.tryAdmit(cost, s, reserve); {
		case fits:
			return true, func() { l.recordReturn(cost, sizes()) }, nil
		case known:
			return false, nil, nil
		case !wait.Sleep(ctx, 2*MinBackoff):
			return false, nil, ctx.Err()
		}
	}
}

// pageOverhead is the factor by which a write may take more space than its cost: pages are often only half full.
const pageOverhead = 2

// forgetCommitted stops counting the writes that s shows. The caller holds mu.
func (l *ledger) forgetCommitted(s Sizes) {
	if s.InUse != l.inUse || time.Since(l.lastReturned) > maxCommitLag {
		l.inUse = s.InUse
		l.uncommitted = 0
	}
}

func (l *ledger) recordReturn(cost int64, s Sizes) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.forgetCommitted(s)
	l.inFlight -= pageOverhead * cost
	l.uncommitted += pageOverhead * cost
	l.lastReturned = time.Now()
}

func (l *ledger) tryAdmit(cost int64, s Sizes, reserve bool) (fits, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.forgetCommitted(s)
	available := s.Available(reserve)
	if cost < available && l.inFlight+l.uncommitted+cost >= available {
		return false, false
	}
	fits = cost < available
	if fits {
		l.inFlight += pageOverhead * cost
	}
	if !fits && !reserve {
		l.lastRejected = cost
	}
	return fits, true
}

// Full reports whether a database of these sizes rejects writes that add data. A few small ones may still fit.
func (g *quotaGate) Full(s Sizes) bool {
	g.ledger.mu.Lock()
	defer g.ledger.mu.Unlock()
	return s.Quota > 0 && s.InUse > s.Quota/4*3 && s.Available(false) <= max(s.Quota/256, g.ledger.lastRejected)
}

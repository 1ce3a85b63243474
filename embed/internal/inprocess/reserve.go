package inprocess

import (
	"context"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

// etcd's alarm stops every write with a put, and a worker needs a few of those before it can delete
// an item. So writes that add are refused before the file reaches the quota. The last sixteenth of
// the quota is a reserve for the writes that free space; see package space.

// Sizes describe a database, in bytes.
type Sizes struct{ File, InUse, Quota int64 }

// Room returns how many bytes a write may add; reserve says that it may use the reserve.
//
// Room counts the bytes in use, because deleted keys leave free pages that later writes take. But
// etcd's alarm goes by the size of the file, and a write may not fit into scattered pages. So a file
// near the quota must also have many free pages. The last quarter of the reserve is for the tombstones
// of deletes, which are never refused.
func (s Sizes) Room(reserve bool) int64 {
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

// ledger counts the writes that the database's sizes do not show yet. Without it, a fast writer
// would fill the whole reserve between two commits.
type ledger struct {
	mu           sync.Mutex
	inUse        int64     // the sizes have not changed since they showed this
	since        time.Time // when inUse was noted
	uncommitted  int64     // bytes admitted since then
	lastRejected int64     // the cost of the last refused write that adds; a smaller write that passes does not reset it
}

// admit reports whether a write of that cost has room, and counts it if so. If the answer depends on
// writes that the sizes do not show yet, admit waits for the next commit.
func (l *ledger) admit(ctx context.Context, reserve bool, cost int64, sizes func() Sizes) (bool, error) {
	for {
		s := sizes()
		if s.Room(false) > ampleSpace {
			return true, nil
		}
		if fits, known := l.tryAdmit(cost, s, reserve); known {
			return fits, nil
		}
		if !wait.Sleep(ctx, 2*FirstPause) {
			return false, ctx.Err()
		}
	}
}

func (l *ledger) tryAdmit(cost int64, s Sizes, reserve bool) (fits, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := time.Now(); s.InUse != l.inUse || now.Sub(l.since) > maxCommitLag {
		l.inUse = s.InUse
		l.since = now
		l.uncommitted = 0
	}
	available := s.Room(reserve)
	if cost < available && l.uncommitted+cost >= available {
		return false, false
	}
	fits = cost < available
	if fits {
		l.uncommitted += 2 * cost // pages are often only half full
	}
	if !fits && !reserve {
		l.lastRejected = cost
	}
	return fits, true
}

// Full reports whether a database of these sizes refuses writes that add. A few small ones may still
// fit.
func (g *quotaGate) Full(s Sizes) bool {
	g.ledger.mu.Lock()
	defer g.ledger.mu.Unlock()
	return s.Quota > 0 && s.InUse > s.Quota/4*3 && s.Room(false) <= max(s.Quota/256, g.ledger.lastRejected)
}

package recipes

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/backlog"
	"github.com/quorate/quorate/recipes/internal/session"
)

// A takeFence makes a take fail if the cache on which it was decided has missed a pause, a new limit, or a take that
// it could push over AtOnce. internal/backlog/DESIGN.md has the rule (W6).
type takeFence struct {
	rev       int64 // of that cache
	unchanged clientv3.Cmp
	marks     []clientv3.Op // written with the take; nil without AtOnce
	announce  []clientv3.Op // written if the take fails; nil if the consumer is announced
	exclusive bool          // it conflicts with every other take
}

// newTakeFenceLocked returns the fence for the items that were just chosen. Takes within the shares commute, and
// conflict only with exclusive ones.
func (c *consumer) newTakeFenceLocked() takeFence {
	root, last := c.cache.view.Prefix, backlog.PausedPart
	f := takeFence{rev: c.cache.rev}
	if limited, withinShare := c.limiter.Classify(c.cache.backlog, c.share); limited {
		f.exclusive = !withinShare || !c.announced
		f.marks = []clientv3.Op{clientv3.OpPut(root+backlog.TakePart, "")}
		last = backlog.ExclusivePart
	}
	if f.exclusive {
		mark := clientv3.OpPut(root+backlog.ExclusivePart, "")
		f.marks = append(f.marks, mark)
		last = backlog.TakePart
		if !c.announced { // otherwise a stream of shared takes could starve this consumer
			f.announce = []clientv3.Op{clientv3.OpTxn([]clientv3.Cmp{c.held.Guard()}, []clientv3.Op{mark}, nil)}
		}
	}
	f.unchanged = clientv3.Compare(clientv3.ModRevision(root+backlog.LimitPart), "<", f.rev+1).WithRange(root + last + "\x00")
	return f
}

// awaitCache waits until the cache has reached rev, for at most the time of a request.
func (c *consumer) awaitCache(rev int64) {
	ctx, cancel := context.WithTimeout(c.ctx, session.RequestTimeout)
	defer cancel()
	_ = wait.Until(ctx, func() (bool, <-chan struct{}, error) { // with a stale cache, the next take only fails
		c.cache.mu.Lock()
		defer c.cache.mu.Unlock()
		return c.cache.rev >= rev, c.cache.changes.Changed(), nil
	})
}

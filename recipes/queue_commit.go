package recipes

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/line"
)

const (
	txnOps     = 128       // etcd's MaxTxnOps, unless it is configured otherwise
	fullGroup  = 100       // writes that are sent without waiting for others
	mostBytes  = 512 << 10 // of one group; a larger write is sent alone
	mostGroups = 8         // under way at the same time

	longestMoment = 2 * time.Millisecond // for which a group waits for more writes
)

// A write is one operation, most often a nested transaction. Any transaction may carry it.
type write struct {
	op    func() clientv3.Op
	width int  // operations inside, as etcd counts them: the most on each level, added up
	size  int  // approximate, in bytes
	alone bool // to be sent alone: it may be refused, or touch the keys of other writes

	// While under is held, bare has the same effect as op, without op's comparison. If under is
	// nil, only op may be sent.
	under *Held
	bare  *clientv3.Op

	// again reports whether the write is still wanted, after an unknown outcome or while nobody
	// answers. It is nil for a write that must not be sent twice.
	again func() bool

	// done gets the answer and its revision, or the error. It is called once. It must not
	// block, and may add writes.
	done func(r *pb.ResponseOp, rev int64, err error)

	sent int // in how many tries it may have taken effect
}

// writes commits many writes in one transaction. While a transaction is under way, it collects the
// next writes. All queues of a client share it.
type writes struct {
	c *Client

	mu      sync.Mutex
	waiting []*write
	groups  int  // under way
	doubt   bool // the last group was not answered
	before  int  // how many were waiting when the last group was answered
	enough  int  // how many to gather

	gathered chan struct{} // signals that enough are waiting
}

// add sends w. Two writes that are under way at the same time may take effect in either order.
func (g *writes) add(w *write) {
	g.mu.Lock()
	g.waiting = append(g.waiting, w)
	if len(g.waiting) == g.enough {
		wait.Poke(g.gathered)
	}
	start := g.dueLocked()
	if start {
		g.groups++
	}
	g.mu.Unlock()
	if start && !g.c.engine.Go(g.run) {
		g.run() // after Close; refuses all writes
	}
}

// dueLocked reports whether to send another group now: if none is under way, or if waiting
// would not make it larger.
func (g *writes) dueLocked() bool {
	return len(g.waiting) > 0 && (g.groups == 0 || g.groups < mostGroups && (len(g.waiting) >= fullGroup || g.waiting[0].alone))
}

// drop takes w back. It returns false if w may have taken effect, or still may.
func (g *writes) drop(w *write) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	i := slices.Index(g.waiting, w)
	if i >= 0 {
		g.waiting = slices.Delete(g.waiting, i, i+1)
	}
	return i >= 0 && w.sent == 0
}

// run sends groups, one after the other, while one is due.
func (g *writes) run() {
	for {
		open := g.answered()
		g.mu.Lock()
		g.groups--
		if !g.dueLocked() {
			g.mu.Unlock()
			return
		}
		g.groups++
		group := g.cutLocked()
		g.mu.Unlock()
		if !open {
			g.refuse(group...)
			continue
		}
		sent := time.Now()
		again := g.send(group)
		took := time.Since(sent)
		g.mu.Lock()
		g.waiting = slices.Insert(g.waiting, 0, again...)
		enough := g.before + len(group)
		g.mu.Unlock()
		if len(group) > 1 && len(again) == 0 {
			g.gather(enough, took/8)
		}
	}
}

// gather waits a moment for more writes. Callers that just got their answers often write again, and
// every group costs all members a raft round.
func (g *writes) gather(enough int, moment time.Duration) {
	g.mu.Lock()
	g.enough = min(enough, fullGroup)
	there := len(g.waiting) >= g.enough
	select {
	case <-g.gathered: // of an earlier group
	default:
	}
	g.mu.Unlock()
	if there {
		return
	}
	t := time.NewTimer(min(moment, longestMoment))
	defer t.Stop()
	select {
	case <-g.gathered:
	case <-t.C:
	}
}

func (g *writes) refuse(ws ...*write) {
	for _, w := range ws {
		err := line.ClosedError()
		if w.sent > 0 {
			err = errors.Join(ErrUnknownOutcome, err)
		}
		w.done(nil, 0, err)
	}
}

// answered returns at once, unless the last group got no answer. Then it waits until the
// cluster answers a read: so an outage leaves at most one group of unknown outcome. It returns
// false if the client is closed.
func (g *writes) answered() bool {
	g.mu.Lock()
	doubt := g.doubt
	g.mu.Unlock()
	for try := 1; doubt && wait.Pause(g.c.engine.Context, try); try++ {
		ctx, cancel := context.WithTimeout(g.c.engine.Context, line.ProofTimeout)
		_, err := g.c.engine.Probe(ctx)
		cancel()
		if doubt = err != nil; doubt {
			g.giveUp(err)
		}
	}
	return g.c.engine.Context.Err() == nil
}

// giveUp drops the waiting writes that nobody wants any more.
func (g *writes) giveUp(err error) {
	g.mu.Lock()
	all := slices.Clone(g.waiting)
	g.mu.Unlock()
	for _, w := range all {
		if w.again == nil || w.again() {
			continue
		}
		g.mu.Lock()
		i := slices.Index(g.waiting, w)
		if i >= 0 {
			g.waiting = slices.Delete(g.waiting, i, i+1)
		}
		g.mu.Unlock()
		if i >= 0 {
			w.done(nil, 0, errors.Join(ErrUnknownOutcome, err))
		}
	}
}

// cutLocked takes as many writes as one transaction may hold.
func (g *writes) cutLocked() (group []*write) {
	if g.waiting[0].alone {
		group, g.waiting = g.waiting[:1:1], g.waiting[1:]
		return group
	}
	width, size := 1, 0 // a bundle adds one level
	var rest []*write
	for i, w := range g.waiting {
		if w.alone {
			rest = append(rest, w)
			continue
		}
		width, size = max(width, w.width), size+w.size
		if len(group) > 0 && (len(group)+1+width > txnOps || size > mostBytes) {
			rest = append(rest, g.waiting[i:]...)
			break
		}
		group = append(group, w)
	}
	g.waiting = rest
	return group
}

// send commits one group, and returns the writes to send again. If the server refuses a group,
// nothing of it has taken effect: send halves it until it has found the refused write.
func (g *writes) send(group []*write) (again []*write) {
	bs := bundled(group)
	ops := make([]clientv3.Op, len(bs))
	for i, b := range bs {
		ops[i] = b.op()
	}
	for _, w := range group {
		w.sent++
	}
	ctx, cancel := context.WithTimeout(g.c.engine.Context, line.TryTimeout)
	r, err := g.c.engine.Etcd.Txn(ctx).Then(ops...).Commit()
	cancel()
	g.mu.Lock()
	g.doubt, g.before = err != nil && !line.Refused(err), len(g.waiting)
	g.mu.Unlock()
	if err == nil {
		g.c.queueing.reached.note(r.Header.Revision, g.c.engine.Clock.Now())
		for i, b := range bs {
			again = append(again, b.done(r.Responses[i], r.Header.Revision)...)
		}
		return again
	}
	g.c.engine.Log.Debug("writes not carried out", "writes", len(group), "error", err)
	if line.Refused(err) || line.Busy(err) {
		for _, w := range group {
			w.sent--
		}
	}
	switch half := len(group) / 2; {
	case line.Busy(err):
		return group
	case !line.Refused(err):
		return g.doubtful(group, err)
	case half > 0:
		return append(g.send(group[:half]), g.send(group[half:])...)
	}
	if group[0].sent > 0 {
		err = errors.Join(ErrUnknownOutcome, err) // an earlier try may have taken effect
	}
	group[0].done(nil, 0, err)
	return nil
}

// doubtful returns the writes that may be sent again after an unknown outcome, and reports the
// error to the others.
func (g *writes) doubtful(group []*write, err error) (again []*write) {
	for _, w := range group {
		if w.again != nil && w.again() && g.c.engine.Context.Err() == nil {
			again = append(again, w)
		} else {
			w.done(nil, 0, errors.Join(ErrUnknownOutcome, err))
		}
	}
	return again
}

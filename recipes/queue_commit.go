package recipes

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/session"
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

	// refusable says that done gets ErrBusy if the server has refused session.BusyTries tries as busy, and
	// none can have taken effect. Other writes are sent again for as long as they are wanted.
	refusable bool
	refusals  int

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
// next writes. A client has two, which all its queues and topics share: see queueing.
type writes struct {
	c   *Client
	ctx context.Context // of its transactions

	mu      sync.Mutex
	waiting []*write
	bytes   int             // size of the waiting writes
	groups  int             // under way
	doubt   bool            // the last group was not answered
	busy    int             // groups in a row that the server refused as busy
	round   time.Duration   // how long groups take; recent ones count more
	heard   session.Instant // when the last group was answered
	before  int             // how many were waiting then
	enough  int             // how many to gather

	gathered chan struct{} // signals that enough are waiting
	lingers  bool          // a goroutine of run waits for wake
	wake     chan struct{}
}

func newWrites(ctx context.Context, c *Client) *writes {
	return &writes{c: c, ctx: ctx, gathered: make(chan struct{}, 1), wake: make(chan struct{}, 1)}
}

// add sends w. Two writes that are under way at the same time may take effect in either order.
func (g *writes) add(w *write) {
	g.mu.Lock()
	g.waiting, g.bytes = append(g.waiting, w), g.bytes+w.size
	if len(g.waiting) == g.enough {
		wait.Signal(g.gathered)
	}
	start := g.dueLocked()
	if start {
		g.groups++
	}
	if start && g.lingers {
		start, g.lingers = false, false
		wait.Signal(g.wake)
	}
	g.mu.Unlock()
	if start && !g.c.engine.Go(g.run) {
		g.run() // after Close; refuses all writes
	}
}

// dueLocked reports whether to send another group now: if none is under way, or if waiting
// would not make it larger. A busy server gets one group at a time.
func (g *writes) dueLocked() bool {
	if len(g.waiting) == 0 || g.groups == 0 {
		return len(g.waiting) > 0
	}
	return g.groups < mostGroups && g.busy == 0 && (len(g.waiting) >= fullGroup || g.bytes >= mostBytes || g.waiting[0].alone)
}

// drop takes w back. It returns false if w may have taken effect, or still may.
func (g *writes) drop(w *write) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.removeLocked(w) && w.sent == 0
}

// removeLocked reports whether w was waiting.
func (g *writes) removeLocked(w *write) bool {
	i := slices.Index(g.waiting, w)
	if i >= 0 {
		g.waiting, g.bytes = slices.Delete(g.waiting, i, i+1), g.bytes-w.size
	}
	return i >= 0
}

// run sends groups, one after the other, while one is due.
func (g *writes) run() {
	for {
		open := g.answered()
		g.mu.Lock()
		g.groups--
		if !g.dueLocked() {
			lingers := open && g.groups == 0 && !g.lingers
			g.lingers = g.lingers || lingers
			g.mu.Unlock()
			if lingers && g.linger() {
				continue
			}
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
		busy := g.busy
		for _, w := range again {
			g.bytes += w.size
			if w.refusable && w.sent == 0 {
				busy = min(busy, max(w.refusals, 1)) // its caller must hear of a refusal soon
			}
		}
		g.waiting = slices.Insert(g.waiting, 0, again...)
		enough, last := g.before+len(group), g.groups == 1
		g.mu.Unlock()
		switch {
		case busy > 0 && last && len(again) > 0:
			wait.Backoff(g.ctx, busy)
		case len(group) > 1 && len(again) == 0:
			g.gather(enough, took/8)
		}
	}
}

// linger keeps the last goroutine of run for a moment, and reports whether add has given it a group.
// A new goroutine would grow its stack through the whole server for each write of a single producer.
func (g *writes) linger() bool {
	t := time.NewTimer(longestMoment)
	defer t.Stop()
	select {
	case <-g.wake:
		return true
	case <-t.C:
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	select {
	case <-g.wake: // add signals while it holds the lock
		return true
	default:
		g.lingers = false
		return false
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
		err := session.ClosedError()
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
	for try := 1; doubt && wait.Backoff(g.c.engine.Context, try); try++ {
		ctx, cancel := context.WithTimeout(g.c.engine.Context, session.QuorumCheckTimeout)
		_, err := g.c.engine.Probe(ctx)
		cancel()
		doubt = err != nil
		if doubt {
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
		waited := g.removeLocked(w)
		g.mu.Unlock()
		if waited {
			w.done(nil, 0, errors.Join(ErrUnknownOutcome, err))
		}
	}
}

// cutLocked takes as many writes as one transaction may hold. Its cost does not depend on how many
// wait behind them.
func (g *writes) cutLocked() (group []*write) {
	n, width, size := 0, 1, 0 // a bundle adds one level
	var passed []*write
	group = make([]*write, 0, min(len(g.waiting), txnOps))
	for _, w := range g.waiting {
		if len(group) > 0 && group[0].alone {
			break
		}
		if w.alone && len(group) > 0 {
			passed, n = append(passed, w), n+1
			continue
		}
		width = max(width, w.width)
		if len(group) > 0 && (len(group)+1+width > txnOps || size+w.size > mostBytes) {
			break
		}
		group = append(group, w)
		n = n + 1
		size = size + w.size
	}
	copy(g.waiting[len(group):n], passed)
	clear(g.waiting[:len(group)])
	g.bytes -= size
	if len(group) == len(g.waiting) {
		g.waiting = g.waiting[:0] // keep the room
	} else {
		g.waiting = g.waiting[len(group):]
	}
	return group
}

// send commits one group, and returns the writes to send again. If the server refuses a group,
// nothing of it has taken effect: send halves it until it has found the refused write.
func (g *writes) send(group []*write) (again []*write) {
	bs := bundled(group)
	ops := make([]clientv3.Op, len(bs))
	for i, b := range bs {
		ops[i] = b.op() // before this try counts as sent
	}
	for _, w := range group {
		w.sent++
	}
	sent := g.c.engine.Clock.Now()
	ctx, cancel := context.WithTimeout(g.ctx, session.TryTimeout)
	answers, rev, err := sendBundles(g.c.engine.Etcd.Txn(ctx), bs, ops)
	cancel()
	now := g.c.engine.Clock.Now()
	only := g.note(err, sent, now)
	g.c.engine.NoteCorrupt(err)
	if err == nil {
		g.c.queueing.reached.note(rev, now)
		for i, b := range bs {
			again = append(again, b.done(answers[i], rev)...)
		}
		return again
	}
	g.c.engine.Log.Debug("write batch failed", "writes", len(group), "error", err)
	if session.Refused(err) || session.Busy(err) {
		for _, w := range group {
			w.sent--
		}
	}
	switch half := len(group) / 2; {
	case session.Busy(err):
		return g.rejected(group, err, only)
	case !session.Refused(err):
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

// note records how a group has ended. It reports whether no other group is under way.
func (g *writes) note(err error, sent, now session.Instant) (only bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	busy := session.Busy(err)
	g.doubt, g.before = err != nil && !busy && !session.Refused(err), len(g.waiting)
	if !g.doubt {
		g.heard = now
	}
	g.busy++
	if !busy {
		g.busy = 0
	}
	if err == nil {
		g.round += (time.Duration(now-sent) - g.round) / 2
	}
	return g.groups == 1
}

// rejected returns the writes to send again after a busy server refused them, and reports the error to the others.
// While other groups of this client are under way, those may be the only cause. So the refusal does not count then.
func (g *writes) rejected(group []*write, err error, only bool) (again []*write) {
	for _, w := range group {
		if w.refusable && only {
			w.refusals++
		}
		switch wanted := w.again == nil || w.again(); {
		case w.sent == 0 && (!wanted || w.refusals >= session.BusyTries):
			w.done(nil, 0, err)
		case !wanted:
			w.done(nil, 0, errors.Join(ErrUnknownOutcome, errEarlierTry))
		default:
			again = append(again, w)
		}
	}
	return again
}

// errEarlierTry stands for ErrBusy where that would be untrue: ErrBusy promises no effect.
var errEarlierTry = errors.New("an earlier attempt got no response, and now the cluster is overloaded")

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

// A bundle is one operation that carries several writes. Writes under the same presence share
// one comparison: if a consumer has finished a hundred items, only its presence is checked, not
// every item.
type bundle []*write

// bundled sorts a group into bundles.
func bundled(group []*write) (bs []bundle) {
	bs, under := make([]bundle, 0, len(group)), map[*Held]int{}
	for n, w := range group {
		own := bundle(group[n : n+1 : n+1]) // an append copies it
		i, found := under[w.under]
		switch {
		case w.under == nil:
			bs = append(bs, own)
		case found:
			bs[i] = append(bs[i], w)
		default:
			under[w.under] = len(bs)
			bs = append(bs, own)
		}
	}
	return bs
}

func (b bundle) op() clientv3.Op {
	if len(b) == 1 {
		return b[0].op()
	}
	bare := make([]clientv3.Op, len(b))
	for i, w := range b {
		bare[i] = *w.bare
	}
	return clientv3.OpTxn([]clientv3.Cmp{b[0].under.Guard()}, bare, nil)
}

// sendBundles sends the operations of bundles as one transaction, and returns the answer to each. A
// bundle of acks that is alone becomes that transaction, since the server checks the keys of each level anew.
func sendBundles(txn clientv3.Txn, bs []bundle, ops []clientv3.Op) (answers []*pb.ResponseOp, rev int64, err error) {
	flat := len(bs) == 1 && len(bs[0]) > 1
	if flat {
		ifs, then, _ := ops[0].Txn()
		txn, ops = txn.If(ifs...), then
	}
	r, err := txn.Then(ops...).Commit()
	switch {
	case err != nil:
		return nil, 0, err
	case flat:
		return []*pb.ResponseOp{{Response: &pb.ResponseOp_ResponseTxn{ResponseTxn: (*pb.TxnResponse)(r)}}}, r.Header.Revision, nil
	}
	return r.Responses, r.Header.Revision, nil
}

// succeeded is the answer to a transaction whose condition was met.
var succeeded = &pb.ResponseOp{Response: &pb.ResponseOp_ResponseTxn{ResponseTxn: &pb.TxnResponse{Succeeded: true}}}

// done passes the answer to the writes. If the presence is gone, nothing has happened: done returns
// the writes, which must be sent again, each with a comparison of its own.
func (b bundle) done(r *pb.ResponseOp, rev int64) (again []*write) {
	if len(b) == 1 {
		b[0].done(r, rev, nil)
		return nil
	}
	gone := !r.GetResponseTxn().GetSucceeded()
	for _, w := range b {
		if gone {
			w.sent--
			w.under = nil
		} else {
			w.done(succeeded, rev, nil)
		}
	}
	if gone {
		return b
	}
	return nil
}

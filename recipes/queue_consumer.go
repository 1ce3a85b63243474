package recipes

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/backlog"
	"github.com/quorate/quorate/recipes/internal/session"
)

const (
	mostAsked   = 120                    // items asked for by one transaction
	mostOut     = 1024                   // items of one consumer that are handed out and not settled
	idleForLong = 100 * time.Millisecond // give back what was taken ahead and not needed for this long
	lastAnswers = time.Second            // how long a stopping consumer waits for items that it asked for
)

// A consumer takes items for this process while its presence, a leased key, exists. That key is deleted last. Items of
// a consumer without a presence are free.
//
// An item's own key says who has it. So the consumer learns from the copy which items it got, not from the answers to
// its transactions: these may come late, or not at all.
type consumer struct {
	c     *Client
	of    *queue
	q     *queueCopy
	held  *Held // the presence
	share *backlog.Share
	seen  *observe.Handlers

	ctx      context.Context // ends when the consumer takes no more items
	stop     context.CancelFunc
	taking   sync.WaitGroup
	round    time.Duration  // duration of the last request for items; this and failed are owned by take
	failed   int            // requests for items that failed in a row
	settling sync.WaitGroup // verdicts under way

	delivering sync.WaitGroup // calls of Receive that may have items to give back
	trimDue    chan struct{}  // signals that there may be too many dead letters; nil without MaxDead
	reapDue    chan struct{}  // signals that there may be abandoned tombstones

	// guarded by q.mu
	limiter backlog.Limiter
	callers []*caller       // calls that wait for items, in their order
	ahead   int             // items to take beyond what callers wait for
	idle    session.Instant // since when items wait for a caller; 0 if none do
	over    bool            // nothing is taken or handed out any more

	lastFailure time.Time // when an item last got a back-off; guarded by q.mu
}

// A caller waits for items.
type caller struct {
	max int
	got chan []*delivery // gets one answer, or is closed
}

// newConsumer makes this process one more consumer of the queue. leave must follow, and then
// the release of its presence.
func (q *queue) newConsumer(ctx context.Context) (*consumer, error) {
	h, err := q.presence(ctx)
	if err != nil {
		return nil, err
	}
	k := &consumer{c: q.c, of: q, q: q.c.openQueue(q.kind, q.name), held: h, reapDue: make(chan struct{}, 1)}
	k.share = backlog.NewShare(h.Key()[len(k.q.waitQueue.Root):])
	k.share.Isolates = q.opt.MaxAttempts < 0 || q.opt.MaxAttempts > backlog.SuspectDeaths
	k.seen = q.c.observer.Handlers(observe.Items, q.shown(), q.opt.TTL)
	k.limiter = backlog.NewLimiter(backlog.Limits{PerSecond: q.opt.PerSecond, AtOnce: q.opt.AtOnce}, q.c.engine.Clock.Now())
	k.ctx, k.stop = context.WithCancel(h.ctx)
	k.q.mu.Lock()
	k.q.consumers[k.share.ID] = k
	k.q.backlog.Shares[k.share.ID] = k.share
	k.q.mu.Unlock()
	if q.opt.MaxDead > 0 {
		k.trimDue = make(chan struct{}, 1)
		wait.Signal(k.trimDue)
		k.taking.Go(k.boundDead)
	}
	k.taking.Go(k.reapTombstones)
	k.taking.Go(k.take)
	return k, nil
}

// presence acquires the consumer's presence. If the server has no space or is busy, it waits.
func (q *queue) presence(ctx context.Context) (*Held, error) {
	value := session.Value{Owner: q.opt.Owner, Obeys: true, Cancels: true, AtOnce: q.opt.AtOnce, PerSecond: min(q.opt.PerSecond, backlog.MostPerSecond)}
	var full error // the last refusal for lack of space
	for try := 1; ; try++ {
		h, err := q.c.acquire(ctx, request{kind: q.kind, name: q.name, ttl: q.opt.TTL, value: value, waitQueue: func() *session.WaitQueue { return q.c.openQueue(q.kind, q.name).waitQueue }})
		if session.Busy(err) && wait.Backoff(ctx, try) {
			continue
		}
		switch {
		case session.NoSpace(err):
			if full == nil {
				q.c.engine.Log.Warn("cannot register the consumer yet", "queue", q.name, "error", err)
			}
			full = err
		case err == nil || full == nil || ctx.Err() == nil:
			return h, err
		}
		if !wait.Backoff(ctx, try) { // also if ctx has ended before the next refusal
			return nil, fmt.Errorf("consume queue %q: %w: %w", q.name, wait.Cause(ctx), full)
		}
	}
}

// leave gives back the items that no handler has begun, and waits until the others are settled.
func (k *consumer) leave() {
	k.close()
	k.stop()
	k.taking.Wait()
	k.delivering.Wait()
	k.awaitAsked()
	k.giveBack()
	k.settling.Wait()
	k.lastTrim()
	k.seen.Close()
	k.q.mu.Lock()
	delete(k.q.consumers, k.share.ID)
	delete(k.q.backlog.Shares, k.share.ID)
	k.q.mu.Unlock()
	k.q.v.Leave()
}

// close stops handing out items. All callers return.
func (k *consumer) close() {
	k.q.mu.Lock()
	defer k.q.mu.Unlock()
	k.over, k.ahead = true, 0
	for _, c := range k.callers {
		close(c.got)
	}
	k.callers = nil
}

// awaitAsked waits until the copy shows the result of the last request for items, also while the client closes.
func (k *consumer) awaitAsked() {
	ctx, cancel := context.WithTimeout(k.held.s.Gone, lastAnswers)
	defer cancel()
	for ctx.Err() == nil {
		k.q.mu.Lock()
		asked, moved := k.share.Asked, k.q.moved.Changed()
		k.q.mu.Unlock()
		if asked == 0 {
			return
		}
		select {
		case <-moved:
		case <-ctx.Done():
		}
	}
}

// take asks for items while some are needed.
func (k *consumer) take() {
	still := standstill{alert: k.c.Alert()}
	defer still.alert.Set()
	for k.ctx.Err() == nil {
		k.q.mu.Lock()
		now := k.c.engine.Clock.Now()
		room, more := k.limiter.Room(k.q.backlog, k.share, now)
		its, again := k.q.backlog.Choose(k.share, min(k.needLocked(), room), now, max(backlog.Courtesy, 2*k.round))
		asks := make([]ask, len(its))
		for i, it := range its {
			asks[i] = k.askFor(it) // with the revision at which it was chosen; another consumer may take it next
		}
		open, due := k.openLocked(now)
		again = backlog.Sooner(backlog.Sooner(again, more), due)
		stale := k.idle != 0 && now >= k.idle+session.Instant(idleForLong)
		if k.idle != 0 {
			again = backlog.Sooner(again, k.idle+session.Instant(idleForLong))
		}
		again = backlog.Sooner(again, still.judgeLocked(k, now))
		moved := k.q.moved.Changed()
		k.q.mu.Unlock()
		if open != nil {
			k.open(*open)
		}
		switch {
		case len(its) > 0:
			k.ask(its, asks)
		case stale:
			k.giveBack()
		default:
			k.rest(moved, again)
		}
	}
}

// rest waits for a change, or until the given instant unless that is 0.
func (k *consumer) rest(moved <-chan struct{}, until session.Instant) {
	var due <-chan time.Time
	if until != 0 {
		t := time.NewTimer(time.Duration(until - k.c.engine.Clock.Now()))
		defer t.Stop()
		due = t.C
	}
	select {
	case <-moved:
	case <-due:
	case <-k.ctx.Done():
	}
}

// needLocked returns how many items to ask for now.
func (k *consumer) needLocked() int {
	need := k.ahead
	for _, c := range k.callers {
		need += min(c.max, mostOut) // a caller that wants everything may give the largest int
	}
	// etcd adds up the widest part of each level, and a follower has two conditions for each item
	// that it waits for.
	most := mostAsked - 2*k.q.backlog.Widest
	return min(need-k.share.Idle.Len()-k.share.Asked, most, mostOut-k.share.Out)
}

// An ask makes this consumer the owner of one item, if the item has not changed since.
type ask struct {
	unchanged  clientv3.Cmp
	key, value []byte
	sure       bool // it suits this consumer best, so the others leave it alone

	// Of a follower: the condition that it may begin, and its value if it may not.
	after  []clientv3.Cmp
	rested []byte
}

// op returns the operation for this ask alone. It changes the item if that is unchanged, so the
// copy always shows that the ask is over.
func (a ask) op() clientv3.Op {
	put := putOp(a.key, a.value)
	if a.after != nil {
		put = clientv3.OpTxn(a.after, []clientv3.Op{put}, []clientv3.Op{putOp(a.key, a.rested)})
	}
	return clientv3.OpTxn([]clientv3.Cmp{a.unchanged}, []clientv3.Op{put}, nil)
}

func (k *consumer) askFor(it *backlog.Item) ask {
	key := k.of.itemBytes(it.ID)
	was, _, _ := it.Read()
	s := backlog.State{Version: backlog.Version, Owner: k.share.ID, Attempt: was.Attempt + 1, Taken: time.Now().UnixMilli(), Slot: was.Slot, Why: was.Why}
	s.Deaths = it.Deaths()
	s.Patience = k.q.backlog.Progress.Record()
	after, rested := k.of.allDone(it.After()), []byte(nil)
	if after != nil {
		s.Why, rested = "", backlog.Restated(it.Value, was.Rested())
	}
	return ask{
		unchanged: unchanged(key, it.Mod),
		key:       key,
		value:     backlog.Restated(it.Value, s),
		sure:      it.Sure && after == nil,
		after:     after,
		rested:    rested,
	}
}

// transaction returns the transaction that takes the items. If together is true, the items marked
// sure share one condition. That costs the members less, but if one of these items has changed,
// none is taken.
func (k *consumer) transaction(asks []ask, together bool) (ifs []clientv3.Cmp, then []clientv3.Op) {
	ifs = append(make([]clientv3.Cmp, 0, len(asks)+2), k.held.Guard(), session.Absent(k.of.pausedKey()))
	then = make([]clientv3.Op, len(asks))
	for i, a := range asks {
		if together && a.sure {
			ifs, then[i] = append(ifs, a.unchanged), putOp(a.key, a.value)
		} else {
			then[i] = a.op()
		}
	}
	return ifs, then
}

// ask takes the given items, and tries until it gets an answer. Sending it twice changes nothing.
func (k *consumer) ask(its []*backlog.Item, asks []ask) {
	for together := true; ; {
		ifs, then := k.transaction(asks, together)
		sent := k.c.engine.Clock.Now()
		tctx, cancel := context.WithTimeout(k.c.queueing.settles.ctx, session.TryTimeout) // a delivery leads to an ack, so it may use the reserve
		r, err := k.c.engine.Etcd.Txn(tctx).If(ifs...).Then(then...).Commit()
		cancel()
		k.round = min(time.Duration(k.c.engine.Clock.Now()-sent), time.Second)
		if err == nil && r.Succeeded {
			k.failed = 0
			return
		}
		if err == nil && together {
			together = false
			continue
		}
		k.failed++
		k.c.engine.Log.Debug("no items taken", "queue", k.of.name, "error", err)
		if over := !wait.Backoff(k.ctx, k.failed); over || err == nil || session.Refused(err) {
			break // paused, or the presence is gone; the copy shows which
		}
	}
	k.q.mu.Lock()
	k.q.backlog.Unask(k.share, its, k.c.engine.Clock.Now())
	k.q.mu.Unlock()
}

// next waits for up to n items, and returns as soon as there is one. It returns none when ctx
// or the consumer ends.
func (k *consumer) next(ctx context.Context, n int) []*delivery {
	k.q.mu.Lock()
	if k.over {
		k.q.mu.Unlock()
		return nil
	}
	if len(k.callers) == 0 && k.share.Idle.Len() > 0 { // a busy consumer has taken ahead
		defer k.q.mu.Unlock()
		defer k.feedLocked()
		return k.beginLocked(n)
	}
	c := &caller{max: n, got: make(chan []*delivery, 1)}
	k.callers = append(k.callers, c)
	k.feedLocked()
	if len(k.callers) > 0 {
		k.q.moved.Broadcast() // more items are needed now
	}
	k.q.mu.Unlock()
	select {
	case ts := <-c.got:
		return ts
	case <-ctx.Done():
	}
	k.q.mu.Lock()
	defer k.q.mu.Unlock()
	if i := slices.Index(k.callers, c); i >= 0 {
		k.callers = slices.Delete(k.callers, i, i+1)
		return nil
	}
	return <-c.got // the answer came at the same moment
}

// feedLocked gives the callers the items that are there.
func (k *consumer) feedLocked() {
	k.applyCancelsLocked() // first, so that a prefetched item does not start
	for len(k.callers) > 0 && k.share.Idle.Len() > 0 {
		c := k.callers[0]
		k.callers = k.callers[1:]
		c.got <- k.beginLocked(c.max)
	}
	k.obeyLocked()
	switch {
	case k.share.Idle.Len() == 0:
		k.idle = 0
	case k.idle == 0:
		k.idle = k.c.engine.Clock.Now()
	}
}

// beginLocked hands out up to n items for a caller to work on.
func (k *consumer) beginLocked(n int) []*delivery {
	ts := k.handOutLocked(n)
	k.limiter.Begin(k.q.backlog, len(ts), k.c.engine.Clock.Now)
	k.idle = 0
	if limit := k.of.opt.TimeLimit; limit > 0 {
		for _, t := range ts {
			t.limitLocked(limit)
		}
	}
	return ts
}

func (k *consumer) handOutLocked(n int) (ts []*delivery) {
	k.q.backlog.HandOut(k.share, n, func(it *backlog.Item) backlog.Handed {
		t := newDelivery(k, it)
		ts = append(ts, t)
		return t
	})
	return ts
}

// A queueCopy is this process's copy of a queue: the backlog and the wait queue of its consumers. Both are under one
// prefix, so they always show the same revision. An item whose owner is not in the copy is therefore free.
type queueCopy struct {
	v         *session.View
	waitQueue *session.WaitQueue

	mu        sync.Mutex
	backlog   *backlog.Backlog
	rev       int64                // the backlog has all changes up to this revision
	consumers map[string]*consumer // of this process, by their ID
	moved     wait.Notifier
}

// openQueue returns the copy of a queue, for one more user. v.Leave must follow.
func (c *Client) openQueue(kind *session.Kind, name string) *queueCopy {
	return session.OpenView(c.engine, kind.Prefix(name)+"q/", func(v *session.View) *queueCopy {
		return &queueCopy{v: v, waitQueue: session.NewWaitQueue(v, v.Prefix+backlog.ConsumerPart, kind.Rule, ""), backlog: backlog.New(kind.Gated), consumers: map[string]*consumer{}}
	})
}

func (q *queueCopy) Reset(kvs []*mvccpb.KeyValue, rev int64) {
	q.mu.Lock()
	claims := q.backlog.Reset(kvs, len(q.v.Prefix), q.v.Engine.Clock.Now(), time.Now())
	q.rev = rev
	q.changedLocked()
	q.mu.Unlock()
	q.waitQueue.Reset(claims, rev)
}

func (q *queueCopy) Renew() {
	q.Reset(nil, math.MaxInt64)
	q.waitQueue.Renew()
}

func (q *queueCopy) Apply(events []*clientv3.Event) {
	q.mu.Lock()
	claims := q.backlog.Apply(events, len(q.v.Prefix), q.v.Engine.Clock.Now())
	q.rev = events[len(events)-1].Kv.ModRevision
	q.changedLocked()
	q.mu.Unlock()
	if len(claims) > 0 {
		q.waitQueue.Apply(claims)
	}
}

func (q *queueCopy) changedLocked() {
	for _, k := range q.consumers {
		k.feedLocked()
	}
	q.moved.Broadcast()
}

package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/backlog"
	"github.com/quorate/quorate/recipes/internal/session"
)

// A delivery is an item that was handed out. It is over when the item's key changes. While the consumer's presence
// exists, only that consumer changes the key.
type delivery struct {
	k       *consumer
	id      string
	mod     int64 // revision at which it was taken
	value   []byte
	state   backlog.State
	label   backlog.Label
	payload []byte
	work    observe.Work
	quiet   bool                   // its failure has been told already
	result  atomic.Pointer[[]byte] // see Delivery.SetResult

	// Guarded by k.q.mu.
	asked bool                      // a verdict has been sent
	gone  bool                      // the copy shows another revision, or the delivery is broken
	ends  []context.CancelCauseFunc // cancel the contexts that end with the delivery

	// For a break; guarded by k.q.mu.
	halt   context.CancelCauseFunc // ends the context of the handler, while that runs
	limit  *time.Timer             // of QueueOptions.TimeLimit
	told   time.Time               // the last deadline that was told
	broken error                   // why the item was taken from the handler; set once
	letGo  chan struct{}           // signals that the handler of a broken delivery has a result

	// For Delivery.Settle; guarded by k.q.mu.
	settling chan struct{} // closed when the Settle under way ends; nil if there is none
	settled  bool
	doubt    bool // the outcome of an earlier call is unknown
}

func newDelivery(k *consumer, it *backlog.Item) *delivery {
	s, l, payload := it.Read()
	t := &delivery{k: k, id: it.ID, mod: it.Mod, value: it.Value, state: s, label: l, payload: payload,
		work: observe.Work{ID: it.ID, Attempt: s.Attempt, Fence: it.Mod}}
	if t.exhausted() {
		t.work.Attempt-- // as in its dead letter
	}
	return t
}

// guard is the condition that the delivery is not over.
func (t *delivery) guard() clientv3.Cmp {
	return clientv3.Compare(clientv3.ModRevision(t.k.of.itemKey(t.id)), "=", t.mod)
}

func (t *delivery) isGone() bool {
	t.k.q.mu.Lock()
	defer t.k.q.mu.Unlock()
	return t.gone
}

func (t *delivery) valid() bool { return !t.isGone() && t.k.held.Valid() }

// context returns a context that ends with the delivery at the latest.
func (t *delivery) context(parent context.Context) context.Context {
	parent, end := context.WithCancelCause(t.work.Context(parent))
	ctx := t.k.held.Context(parent)
	context.AfterFunc(ctx, func() { end(nil) }) // so that parent does not keep it
	t.k.q.mu.Lock()
	defer t.k.q.mu.Unlock()
	t.ends = append(t.ends, end)
	if t.gone {
		t.Over()
	}
	return ctx
}

// Over notes that the delivery is over. The caller holds k.q.mu.
func (t *delivery) Over() {
	why := cmp.Or(t.broken, ErrLost)
	if t.asked {
		why = ErrReleased
	}
	if t.limit != nil {
		t.limit.Stop()
	}
	for _, end := range t.ends {
		end(fmt.Errorf("item %s: %w", t.id, why))
	}
	t.gone, t.ends = true, nil
}

// exhausted reports whether the item had used up its attempts before this delivery.
func (t *delivery) exhausted() bool {
	most := t.k.of.opt.MaxAttempts
	return most > 0 && t.state.Attempt > most
}

// ops returns the operations that carry out a verdict.
func (t *delivery) ops(v backlog.Verdict) []clientv3.Op {
	s := backlog.State{Version: backlog.Version, Attempt: t.state.Attempt, Why: v.Why}
	if v.Uncounted {
		s.Attempt, s.Why = s.Attempt-1, t.state.Why
	}
	if v.Fate == backlog.Back {
		s.Slot = t.state.Slot
		if !t.work.Begun() { // a handler that returns shows that the item does not kill its process
			s.Deaths = t.state.Deaths
		}
		if v.BacksOff() {
			s.FailedOn = t.k.share.ID
		}
		s.Patience = t.state.Patience
		s.Lasting(v.Delay)
		return []clientv3.Op{clientv3.OpPut(t.k.of.itemKey(t.id), backlog.WithState(t.value, s))}
	}
	if v.Fate == backlog.Done {
		return t.k.of.deletion(t.id, t.state, t.label)
	}
	if t.exhausted() {
		s.Attempt-- // it was taken only to be moved to the dead letters
	}
	s.At = time.Now().UnixMilli()
	l := t.label
	l.Large = false // keep the payload
	return append(t.k.of.deletion(t.id, t.state, l), clientv3.OpPut(t.k.of.deadKey(t.id), backlog.WithState(t.value, s)))
}

// deletion returns the operations that remove an item and all that belongs to it.
func (q *queue) deletion(id string, s backlog.State, l backlog.Label) []clientv3.Op {
	ops := []clientv3.Op{deleteOp(q.itemBytes(id))}
	if s.Slot != 0 {
		ops = append(ops, clientv3.OpDelete(q.slotKey(s.Slot)))
	}
	if l.Large {
		ops = append(ops, clientv3.OpDelete(q.prefix+payloadPart+id))
	}
	return ops
}

// end carries out a verdict, with the operations in more in the same transaction. done gets the result. ErrLost means
// that the item had been taken from this consumer. Any error without ErrLost and ErrUnknownOutcome means that the
// server refused the request, and the delivery goes on.
func (t *delivery) end(v backlog.Verdict, more []clientv3.Op, done func(error)) {
	k := t.k
	k.q.mu.Lock()
	first, broken := !t.asked, t.broken
	t.asked = broken == nil
	if v.BacksOff() && k.failsWithOthersLocked() {
		v.Delay = backlog.Spread(v.Delay, rand.Float64())
	}
	k.q.mu.Unlock()
	k.seen.End(&t.work, cmp.Or(broken, failureOf(v)))
	if broken != nil {
		wait.Signal(t.letGo)
		done(fmt.Errorf("settle item %s of queue %q: %w", t.id, k.of.name, broken))
		return
	}
	ops := append(t.ops(v), more...)
	w := &write{width: len(ops), size: 100, alone: len(more) > 0}
	if v.Fate != backlog.Done {
		w.size += len(t.value)
	}
	w.op = func() clientv3.Op { return t.settlement(ops) }
	retains := v.Fate == backlog.Done && t.label.Retain > 0
	if first && v.Fate == backlog.Done && len(ops) == 1 && !retains {
		// While the presence exists, the item is as this delivery left it, or an earlier try has deleted it already.
		// That does not hold after another verdict, which may have given the item back.
		w.under, w.bare = k.held, &ops[0]
	}
	w.again = func() bool { return !errors.Is(k.held.Err(), ErrLost) }
	w.done = func(r *pb.ResponseOp, _ int64, err error) {
		if err = t.outcome(w, r, err); err != nil {
			err = fmt.Errorf("settle item %s of queue %q: %w", t.id, k.of.name, err)
		}
		t.tell(v, err)
		done(err)
	}
	sender := k.c.queueing.settles
	if !onlyDeletes(more) { // it may add anything
		sender = k.c.queueing.writes
	}
	if retains {
		ack := &retainingAck{t: t, w: w, ops: ops, fallback: sender, done: w.done}
		ack.start(0)
		return
	}
	sender.add(w)
}

// settlement returns the transaction that applies ops unless the delivery is over. In that case it reads the presence.
func (t *delivery) settlement(ops []clientv3.Op) clientv3.Op {
	return clientv3.OpTxn([]clientv3.Cmp{t.guard()}, ops, []clientv3.Op{clientv3.OpGet(t.k.held.Key(), clientv3.WithKeysOnly())})
}

// failsWithOthersLocked notes a failure. It reports whether another item may have failed in the last second, at
// this consumer or at another.
func (k *consumer) failsWithOthersLocked() bool {
	recent := time.Since(k.lastFailure) < time.Second
	k.lastFailure = time.Now()
	return recent || len(k.q.backlog.Consumers) > 1
}

// tell counts a verdict that was stored, and tells of a failure. After an error that does not end the delivery, the
// verdict is sent again and told then.
func (t *delivery) tell(v backlog.Verdict, err error) {
	seen, result := t.k.seen, resultOf(v)
	if err == nil && (result != observe.Later || t.work.Begun()) { // items that were taken ahead go back too
		seen.Count(result)
	}
	switch {
	case result == observe.Dead && err == nil:
		t.k.c.observer.Warn(seen.Event(&t.work, "dead", "became a dead letter", v.Why))
		wait.Signal(t.k.trimDue)
	case failureOf(v) != nil && !t.quiet && (err == nil || errors.Is(err, ErrLost)):
		t.k.c.observer.Warn(seen.Event(&t.work, "failed", "has failed", v.Why))
	}
}

// outcome interprets the answer to the last try of w.
func (t *delivery) outcome(w *write, r *pb.ResponseOp, err error) error {
	txn := r.GetResponseTxn()
	switch {
	case errors.Is(err, ErrUnknownOutcome):
		return errors.Join(err, t.k.held.Err())
	case session.Busy(err): // it was sent until the lease was lost
		return errors.Join(err, t.k.held.Err())
	case err != nil || txn.GetSucceeded():
		return session.Advised(err)
	case w.sent == 1:
		return fmt.Errorf("%w: another consumer has it, or it is gone", ErrLost)
	case len(txn.GetResponses()[0].GetResponseRange().GetKvs()) > 0:
		// The presence exists, so nobody else has changed the item: an earlier try of ours did.
		return nil
	}
	return fmt.Errorf("%w, and this consumer's lease is gone: %w", ErrUnknownOutcome, ErrLost)
}

// carryOut writes a verdict in the background. If the server refuses the operations in more,
// the item has failed. If it refuses the verdict itself, or has no space, carryOut tries again
// while this consumer exists.
func (k *consumer) carryOut(t *delivery, v backlog.Verdict, more []clientv3.Op) {
	k.settling.Add(1)
	try := 0
	var done func(error)
	done = func(err error) {
		switch try++; {
		case err == nil, errors.Is(err, errBroken), errors.Is(err, errOverTime), errors.Is(err, ErrCancelled): // takeBack tells of these
		case errors.Is(err, ErrLost), errors.Is(err, ErrUnknownOutcome) && !session.Refused(err), errors.Is(err, ErrClosed):
			k.warnUnsettled(t, v, err)
		case len(more) > 0 && !session.NoSpace(err):
			v, more = backlog.Judge(err, t.state.Attempt, false, k.of.retries()), nil
			t.end(v, nil, done)
			return
		case k.c.engine.Go(func() {
			if wait.Backoff(k.ctx, try) {
				t.end(v, more, done)
			} else {
				k.warnUnsettled(t, v, err)
				k.settling.Done() // the presence goes, and the delivery with it
			}
		}):
			return
		}
		k.settling.Done()
	}
	t.end(v, more, done)
}

// warnUnsettled logs that a verdict may not be stored.
func (k *consumer) warnUnsettled(t *delivery, v backlog.Verdict, err error) {
	attrs := []any{"queue", k.of.name, "item", t.id, "error", err}
	if v.Fate == backlog.Done && k.c.engine.LostMajority() {
		attrs = append(attrs, "why", "its handler has finished, but there was no quorum to store the ack, as when all machines are stopped at once",
			"do", "before you stop all machines, pause the queue, and wait until no item is taken")
	}
	k.c.engine.Log.Warn("an item may be delivered again", attrs...)
}

func (q *queue) retries() backlog.Retries {
	return backlog.Retries{Most: q.opt.MaxAttempts, Backoff: q.opt.Backoff}
}

// giveBack returns the items that no handler has begun. The attempts do not count.
func (k *consumer) giveBack() {
	k.q.mu.Lock()
	ts := k.handOutLocked(k.share.Idle.Len())
	k.ahead, k.idle = 0, 0
	k.q.mu.Unlock()
	for _, t := range ts {
		k.carryOut(t, backlog.Verdict{Fate: backlog.Back, Uncounted: true}, nil)
	}
}

// ask reads something of the queue, and repeats that until the server answers.
func (q *queue) ask(ctx context.Context, read func(context.Context) error) error {
	if q.err != nil {
		return q.err
	}
	return q.c.engine.Ask(ctx, fmt.Sprintf("read queue %q", q.name), read)
}

// backlogOf builds a backlog from these keys, in their order.
func (q *queue) backlogOf(kvs []*mvccpb.KeyValue) *backlog.Backlog {
	b := backlog.New(q.kind.Gated)
	b.Reset(kvs, len(q.prefix+"q/"), q.c.engine.Clock.Now(), time.Now())
	return b
}

// read returns the queue as the server has it.
func (q *queue) read(ctx context.Context) (b *backlog.Backlog, err error) {
	err = q.ask(ctx, func(ctx context.Context) error {
		kvs, _, err := q.c.engine.Snapshot(ctx, q.prefix+"q/")
		b = q.backlogOf(kvs)
		return err
	})
	return b, err
}

// first returns the first n items that nobody has, in the order of delivery. The consumers' keys
// sort before the items' keys, and the items sort roughly in delivery order. So it stops reading
// once no unread item can come before those n.
func (q *queue) first(ctx context.Context, n int) (its []*backlog.Item, err error) {
	prefix := q.prefix + "q/"
	err = q.ask(ctx, func(ctx context.Context) error {
		var kvs []*mvccpb.KeyValue
		known, enough := false, n
		err := q.c.engine.Stream(ctx, prefix, clientv3.GetPrefixRangeEnd(prefix), func(part []*mvccpb.KeyValue) bool {
			kvs = append(kvs, part...)
			if len(kvs) >= enough {
				enough = 2 * len(kvs) // so that all checks together cost at most twice the last one
				id, _ := q.idOf(kvs[len(kvs)-1])
				its, known = q.backlogOf(kvs).First(n, id)
			}
			return !known
		})
		if err == nil && !known {
			its = q.backlogOf(kvs).Next()
			its = its[:min(n, len(its))]
		}
		return err
	})
	return its, err
}

func (q *queue) idOf(kv *mvccpb.KeyValue) (id string, ok bool) {
	root := len(q.itemKey(""))
	if len(kv.Key) <= root || string(kv.Key[:root]) != q.itemKey("") {
		return "", false
	}
	return string(kv.Key[root:]), true
}

const (
	mostSingly = 2000 // values that summary reads one by one; rather than more, it reads them all
)

// summary returns the queue without most of its untouched items, and the number of those items.
// Untouched items are all ready. It reads only their keys, which the server has in memory. The
// returned queue includes the oldest of them.
func (q *queue) summary(ctx context.Context) (b *backlog.Backlog, untouched int, err error) {
	if q.kind.Gated { // whether an item is ready depends on others
		b, err = q.read(ctx)
		return b, 0, err
	}
	err = q.ask(ctx, func(ctx context.Context) error {
		items := q.itemKey("")
		kvs, rev, err := q.c.engine.Range(ctx, q.prefix+"q/", items) // the consumers
		if err != nil {
			return err
		}
		untouched = 0
		var oldest *mvccpb.KeyValue
		single := []string{q.pausedKey(), q.limitKey()}
		err = q.c.engine.Stream(ctx, items, clientv3.GetPrefixRangeEnd(items), func(part []*mvccpb.KeyValue) bool {
			for _, kv := range part {
				o, known := backlog.OrderOf(string(kv.Key[len(items):]))
				switch {
				case !known || o.Delayed || kv.ModRevision != kv.CreateRevision:
					single = append(single, string(kv.Key))
					continue
				case oldest == nil || kv.CreateRevision < oldest.CreateRevision:
					oldest = kv
				}
				untouched++
			}
			return len(single) <= mostSingly
		}, clientv3.WithRev(rev), clientv3.WithKeysOnly())
		switch {
		case err != nil:
			return err
		case len(single) > mostSingly:
			kvs, _, err = q.c.engine.Snapshot(ctx, q.prefix+"q/")
			b, untouched = q.backlogOf(kvs), 0
			return err
		case oldest != nil:
			single = append(single, string(oldest.Key))
			untouched--
		}
		values, err := q.c.engine.Values(ctx, single, rev)
		b = q.backlogOf(append(kvs, values...))
		return err
	})
	if err == nil && untouched > 0 && b.Widest > 0 { // followers may wait for the untouched items
		b, err = q.read(ctx)
		return b, 0, err
	}
	return b, untouched, err
}

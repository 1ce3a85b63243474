package recipes

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/backlog"
	"github.com/quorate/quorate/recipes/internal/session"
)

// Only the holder changes a taken item (Q3), and only the holder knows which deadline it has told
// its handler. So Break asks, and the holder takes the item from its own handler.

var (
	errBroken   = fmt.Errorf("%w: somebody has broken this delivery", ErrLost)
	errOverTime = fmt.Errorf("%w: the handler has exceeded its time limit", ErrLost)
)

// Break takes an item from the handler that has it. id and fence are those in QueueInfo.Working. The
// handler's context ends with ErrLost, and its Guard and its result fail; a result that is already on its
// way may still count. The attempt counts as failed. The item comes again as soon as the handler has
// returned, or else after one TTL, so the order of its key and Delivery.Deadline hold.
//
// Break returns when the delivery is over. The error wraps ErrNoItem if no consumer has that item with
// that fence, and ErrTaken if the consumer's version is too old.
func (q *Queue[T]) Break(ctx context.Context, id string, fence int64) error {
	return q.q.breakDelivery(ctx, id, fence)
}

func (q *queue) breakDelivery(ctx context.Context, id string, fence int64) error {
	what := fmt.Sprintf("break item %q of queue %q", id, q.name)
	b, _, err := q.summary(ctx)
	if err != nil {
		return err
	}
	var it *backlog.Item
	for _, one := range b.Items {
		if one.Status == backlog.Taken && one.Mod == fence && (one.ID == id || one.Name() == id) {
			it = one
		}
	}
	switch {
	case it == nil:
		return problem.Refuse(ErrNoItem, "no-item", fmt.Sprintf("%s: no consumer has it with the fence %d", what, fence),
			"it was settled or delivered again, or never taken", "see what is taken now: "+q.kind.Command("show", q.name))
	case it.Broken:
		return nil
	}
	holder := b.Consumers[it.Owner].Claim
	if !holder.Value.Obeys {
		return problem.Refuse(ErrTaken, "item-taken", what+": its consumer does not support that", holder.Value.Owner+" runs a version without Break", "stop that process; the item is redelivered after its TTL")
	}
	// The request is on the holder's lease, so it cannot stay for ever.
	key, itemKey := q.prefix+"q/"+backlog.BreakKey(it.ID, fence), q.itemKey(it.ID)
	still := []clientv3.Cmp{unchanged([]byte(itemKey), fence), clientv3.Compare(clientv3.CreateRevision(holder.Key), "=", holder.Rev)}
	ask := clientv3.OpPut(key, "", clientv3.WithLease(b.Consumers[it.Owner].Lease))
	if err := q.write(ctx, what, clientv3.OpTxn(still, []clientv3.Op{ask}, nil)); err != nil {
		return err
	}
	for try := 1; ; try++ {
		if r, err := q.c.engine.Etcd.Txn(ctx).If(still...).Commit(); err == nil && !r.Succeeded {
			_, _ = q.c.engine.Etcd.Delete(ctx, key) // else it ends with the lease
			return nil
		}
		if !wait.Backoff(ctx, try) || q.c.engine.Open.Err() != nil {
			return problem.RefuseCause(ErrUnknownOutcome, wait.Cause(ctx), "not-broken", what+": its consumer has not responded to the request yet",
				holder.Value.Owner+" may be paused or unreachable, or may wait for space to settle the item", "wait for its TTL, or stop that process; then see "+q.kind.Command("show", q.name))
		}
	}
}

// obeyLocked breaks this consumer's deliveries for which a break was requested.
func (k *consumer) obeyLocked() {
	for _, r := range k.q.backlog.Breaks {
		if t, ok := k.q.backlog.Handed(k.share, r).(*delivery); ok {
			t.interruptLocked(errBroken)
		}
	}
}

// limitLocked begins the time limit of a delivery.
func (t *delivery) limitLocked(d time.Duration) {
	t.limit = time.AfterFunc(d, func() {
		t.k.q.mu.Lock()
		defer t.k.q.mu.Unlock()
		t.interruptLocked(errOverTime)
	})
}

// interruptLocked takes the item from its handler, unless a verdict was first. leave ends k.ctx and
// takes the lock before it waits for k.settling, so nothing is added during that wait.
func (t *delivery) interruptLocked(why error) {
	if t.asked || t.gone || t.k.ctx.Err() != nil {
		return
	}
	t.broken, t.letGo = why, make(chan struct{}, 1)
	if t.told.IsZero() {
		t.told = time.Now()
	}
	if t.halt != nil {
		t.halt(fmt.Errorf("item %s: %w", t.id, why))
	}
	t.Over()
	t.k.settling.Go(t.takeBack)
}

// takeBack changes the item, so that the handler's Guard fails, and keeps it until the handler has let
// go or its deadline is over. If the consumer ends first, the item is freed with the presence.
func (t *delivery) takeBack() {
	k := t.k
	ttl := time.NewTimer(k.held.TTL()) // no deadline that was told is later
	defer ttl.Stop()
	k.seen.End(&t.work, t.broken)
	switch t.broken {
	case errBroken:
		k.c.observer.Warn(k.seen.Event(&t.work, "broken", "is taken from its handler by a break", ""))
	case errOverTime:
		k.c.observer.Warn(k.seen.Event(&t.work, "timed_out", fmt.Sprintf("is taken from its handler after %v", k.of.opt.TimeLimit), ""))
	}
	kept := t.markBroken()
	if kept == nil {
		return
	}
	state := t.state
	select {
	case <-t.letGo:
		state.Deaths = 0
	case <-ttl.C:
	case <-k.ctx.Done():
		if len(t.letGo) == 0 {
			return
		}
	}
	if t.broken == errDeliveryCancelled {
		k.removeTombstone(&backlog.Item{ID: t.id, Rev: kept.CreateRevision, Mod: kept.ModRevision, Value: kept.Value})
		return
	}
	v := backlog.Judge(t.broken, t.state.Attempt, false, k.of.retries())
	if t.broken == errBroken {
		v.Delay = 0 // a person waits for it
	}
	work := observe.Work{ID: t.id, Attempt: t.state.Attempt, Fence: t.mod}
	k.carryOut(&delivery{k: k, id: t.id, mod: kept.ModRevision, value: kept.Value, state: state, label: t.label, work: work, quiet: true}, v, nil)
}

// markBroken returns the item as it is afterwards; nil if this consumer does not have it any more.
func (t *delivery) markBroken() (kept *mvccpb.KeyValue) {
	k, s, key := t.k, t.state, t.k.of.itemKey(t.id)
	s.Broken = true
	if t.broken == errDeliveryCancelled {
		s = s.Tombstone()
	}
	get := clientv3.OpGet(key)
	for try := 1; ; try++ {
		ctx, cancel := context.WithTimeout(space.Reserve(k.ctx), session.TryTimeout)
		r, err := k.c.engine.Etcd.Txn(ctx).If(t.guard()).Then(clientv3.OpPut(key, backlog.WithState(t.value, s)), get).Else(get).Commit()
		cancel()
		if err == nil {
			for _, kv := range session.Ranged(r, len(r.Responses)-1) {
				if now, _, _, _ := backlog.Decode(kv.Value); now == s { // by this try, or by an earlier one
					kept = kv
				}
			}
			return kept
		}
		if !wait.Backoff(k.ctx, try) {
			return nil
		}
	}
}

// deadline returns the consumer's deadline. After a break it does not move any more.
func (t *delivery) deadline() time.Time {
	d := t.k.held.Deadline()
	t.k.q.mu.Lock()
	defer t.k.q.mu.Unlock()
	if t.broken == nil {
		t.told = d
	}
	return t.told
}

// A handlerContext is shared by the handlers that one goroutine runs, until a break ends it. A context
// for each item would have to end with its handler, and programs may use theirs for longer.
type handlerContext struct {
	parent context.Context
	ctx    context.Context
	halt   context.CancelCauseFunc
}

// contextFor returns the context for the handler of t.
func (w *handlerContext) contextFor(t *delivery) context.Context {
	if w.ctx == nil || w.ctx.Err() != nil {
		w.ctx, w.halt = context.WithCancelCause(w.parent)
	}
	t.k.q.mu.Lock()
	defer t.k.q.mu.Unlock()
	t.halt = w.halt
	if t.broken != nil {
		w.halt(t.broken)
	}
	return w.ctx
}

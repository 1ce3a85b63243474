package recipes

import (
	"context"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/backlog"
	"github.com/quorate/quorate/recipes/internal/session"
)

// A ConditionQueue holds its items back until a condition is met, and then delivers all that
// waited, as a Queue does. Use it to handle the results of a hundred sensors together, or to
// start when everybody has reported. It has the methods of Queue.
//
// Each opening applies to all processes. The first consumer that sees the condition met records the
// last item that is let through. Only one consumer can succeed in that. So the queue opens only if
// it has a consumer. An item that failed does not wait for the condition again. A requeued dead
// letter waits like a new item.
type ConditionQueue[T any] struct{ *Queue[T] }

// A Condition says when a condition queue opens: as soon as one of its parts is met. With the
// zero value, only ConditionQueue.Open opens it.
type Condition struct {
	// Size opens the queue when this many items wait. It lets that many through, the oldest first.
	Size int

	// IDs opens the queue when an item with each of these ItemOptions.IDs waits. It lets all items
	// through up to the last of those. The next generation waits for the same IDs. But an ID is
	// remembered for QueueOptions.Window, also beyond the opening: an item that repeats it earlier
	// is dropped (Receipt.Duplicate), and the queue stays closed. So the Window should be at most
	// half the time between two generations.
	IDs []string

	// After opens the queue this long after the oldest waiting item was enqueued. It lets all
	// waiting items through.
	After time.Duration

	// Once leaves the queue open after its first opening. Otherwise each opening lets the
	// waiting items through, and the next generation begins.
	Once bool
}

// NewConditionQueue returns the condition queue of that name. A Queue of the same name is
// another queue. All processes should give the same condition.
func NewConditionQueue[T any](src Source, name string, when Condition, opts ...QueueOptions) *ConditionQueue[T] {
	checkPayloadType[T](src.Recipes())
	q := newQueue(src.Recipes(), session.Condition, name, opts...)
	q.condition = when
	q.condition.IDs = slices.Clone(when.IDs) // the caller may change its slice
	if q.err == nil && (when.Size < 0 || when.After < 0) {
		q.err = optionError(fmt.Sprintf("queue %q: a negative condition", name), "a size and a time are 0 or more", "leave it out if there is none")
	}
	if q.err == nil && slices.Contains(when.IDs, "") {
		q.err = optionError(fmt.Sprintf("queue %q: an empty ID in its condition", q.name),
			"no item has an empty ID, so the queue would never open", "take it out of Condition.IDs")
	}
	return &ConditionQueue[T]{&Queue[T]{q: q}}
}

// Open opens the queue for all items that were enqueued before, whatever the condition. With
// Condition.Once it stays open.
func (q *ConditionQueue[T]) Open(ctx context.Context) error {
	var target *backlog.Item // the youngest waiting item
	for first := true; ; first = false {
		b, err := q.q.read(ctx)
		switch {
		case err != nil:
			return err
		case b.Cut.Newer:
			return &problem.Error{Problem: problem.Problem{
				What: fmt.Sprintf("queue %q is not opened", q.q.name),
				Why:  "a newer version of this program has opened it before",
				Do:   "update this one",
			}}
		case first:
			target = &backlog.Item{}
			if last, ok := b.Cut.Waiting.Max(); ok {
				target = last
			}
		}
		if b.Cut.Open || (!q.q.condition.Once && b.Cut.Passes(target)) {
			return nil
		}
		if err := q.q.write(ctx, fmt.Sprintf("open queue %q", q.q.name), q.q.openOp(b.Cut, target)); err != nil {
			return err
		}
	}
}

// openOp returns the operation that opens the queue up to last, unless the cut has changed.
func (q *queue) openOp(cut *backlog.Cut, last *backlog.Item) clientv3.Op {
	key := q.prefix + "q/" + backlog.CutPart
	return clientv3.OpTxn(
		[]clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(key), "=", cut.Mod)},
		[]clientv3.Op{clientv3.OpPut(key, cut.EncodeOpened(last, q.condition.Once))}, nil)
}

// evaluateConditionLocked returns the operation that opens the queue if its condition is met, or else when to evaluate
// it again.
func (c *consumer) evaluateConditionLocked(now session.Instant) (op *clientv3.Op, wakeAt session.Instant) {
	cut := c.cache.backlog.Cut
	if cut == nil || cut.Open {
		return nil, 0
	}
	last, wakeAt := cut.Evaluate(backlog.Condition(c.queue.condition), now)
	if last == nil {
		return nil, wakeAt
	}
	cut.OpeningRev = cut.Mod
	open := c.queue.openOp(cut, last)
	return &open, 0
}

// commitOpen retries op until it gets a response. A delayed attempt changes nothing, since the cut has another revision
// by then.
func (c *consumer) commitOpen(op clientv3.Op) {
	for try := 1; ; try++ {
		ctx, cancel := context.WithTimeout(c.client.writePath.settles.ctx, session.RequestTimeout)
		_, err := c.client.engine.Etcd.Do(ctx, op)
		cancel()
		if err == nil {
			return // the watch delivers the result
		}
		c.client.engine.Log.Debug("queue not opened", "queue", c.queue.name, "err", err)
		if !wait.Backoff(c.ctx, try) {
			break
		}
	}
	c.cache.mu.Lock()
	c.cache.backlog.Cut.OpeningRev = -1
	c.cache.changes.Broadcast() // other consumers of this process may open it
	c.cache.mu.Unlock()
}

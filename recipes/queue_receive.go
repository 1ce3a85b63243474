package recipes

import (
	"context"
	"fmt"
	"time"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/backlog"
	"github.com/quorate/quorate/recipes/internal/line"
)

// receiverIdle is how long a process remains a consumer after its last Receive.
const receiverIdle = time.Minute

// receiving is the key by which calls of Receive share a consumer.
type receiving struct {
	kind *line.Kind
	name string
	opt  QueueOptions
}

// A receiver keeps the consumer behind Receive for a while, so that not every call needs a new
// one.
type receiver struct {
	lock chan struct{} // a lock that can be waited for with a context
	k    *consumer     // nil if there is none
	used line.Instant
}

// receive waits for up to n items and passes them to deliver, whose error rejects an item. It
// returns as soon as one was delivered.
func (q *queue) receive(ctx context.Context, n int, deliver func(*take) error) error {
	if q.err != nil {
		return q.err
	}
	if n < 1 {
		return optionError(fmt.Sprintf("queue %q: receiving %d items", q.name, n), "it is the largest number to return", "give 1 or more")
	}
	for {
		k, err := q.receiver(ctx)
		if err != nil {
			return err
		}
		switch some := k.deliver(ctx, n, deliver); {
		case some:
			return nil
		case q.c.engine.Open.Err() != nil:
			return line.ClosedError()
		case ctx.Err() != nil:
			return fmt.Errorf("receive from queue %q: %w", q.name, context.Cause(ctx))
		}
	}
}

// deliver reports whether it has delivered any item. The others go back, and the attempt does
// not count. leave waits for that, so nothing is handed out after it has begun.
func (k *consumer) deliver(ctx context.Context, n int, deliver func(*take) error) (some bool) {
	k.q.mu.Lock()
	over := k.over
	if !over {
		k.delivering.Add(1)
	}
	k.q.mu.Unlock()
	if over {
		return false
	}
	defer k.delivering.Done()
	for _, t := range k.next(ctx, n) {
		if !k.fit(ctx, t) {
			continue
		}
		k.seen.Begin(&t.work, t.label.Trace, t.label.TraceState)
		if err := deliver(t); err != nil {
			k.carryOut(t, backlog.Judge(err, t.state.Attempt, false, k.of.retries()), nil)
			continue
		}
		some = true
	}
	return some
}

// receiver returns the consumer that the calls of Receive share.
func (q *queue) receiver(ctx context.Context) (*consumer, error) {
	s, key := q.c.queueing, receiving{q.kind, q.name, q.opt}
	s.mu.Lock()
	r := s.receivers[key]
	if r == nil {
		r = &receiver{lock: make(chan struct{}, 1)}
		s.receivers[key] = r
	}
	s.mu.Unlock()
	select {
	case r.lock <- struct{}{}:
	case <-ctx.Done():
		return nil, fmt.Errorf("receive from queue %q: %w", q.name, context.Cause(ctx))
	}
	defer func() { <-r.lock }()
	r.used = q.c.engine.Clock.Now()
	if r.k != nil && r.k.ctx.Err() == nil {
		return r.k, nil
	}
	k, err := q.newConsumer(ctx)
	if err != nil {
		return nil, err
	}
	if !q.c.enterReceiver(k.held) {
		k.leave()
		return nil, line.ClosedError()
	}
	if retire := func() { q.retire(r, k) }; !q.c.engine.Go(retire) {
		retire() // after Close
	}
	r.k = k
	return k, nil
}

// retire ends a receiver's consumer after it was idle, or lost.
func (q *queue) retire(r *receiver, k *consumer) {
	for wait.Sleep(k.ctx, receiverIdle) && !q.unused(r, k) {
	}
	k.leave()
	q.c.leaveReceiver(k.held)
}

// unused removes the consumer from its receiver if nobody needs it.
func (q *queue) unused(r *receiver, k *consumer) bool {
	r.lock <- struct{}{}
	defer func() { <-r.lock }()
	k.q.mu.Lock()
	busy := len(k.callers) > 0 || k.share.Out > 0
	k.q.mu.Unlock()
	if busy || q.c.engine.Clock.Now()-r.used < line.Instant(receiverIdle) {
		return false
	}
	r.k = nil
	s := q.c.queueing
	s.mu.Lock()
	delete(s.receivers, receiving{q.kind, q.name, q.opt})
	s.mu.Unlock()
	return true
}

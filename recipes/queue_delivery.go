package recipes

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes/internal/backlog"
)

// A Delivery is an item for this process to work on. Nobody else gets it while this process
// lives and holds its lease.
type Delivery[T any] struct {
	Item[T]

	t   *take
	ops []clientv3.Op
}

// Consume calls handle for each item, for up to n at the same time, until ctx ends or the
// client is closed; the error says which. The result of handle settles the item:
//
//   - nil: it is done, and never delivered again;
//   - RetryAfter(d): again after d;
//   - Reject(reason): to the dead letters;
//   - any other error: again after QueueOptions.Backoff, and after MaxAttempts to
//     the dead letters. The same applies if handle ends its goroutine, as t.FailNow does.
//
// The context of handle ends with ctx, and when this process loses its lease: another process
// may get the item then. A result after that settles the item only if it is nil or a Reject,
// and in time. Any other error gives the item back, and the attempt does not count. Consume returns
// when all calls of handle have returned; Client.Close waits for them. A panic in handle ends the
// program, as on any goroutine.
//
// Break and QueueOptions.TimeLimit end the context too. No result counts after that. Options.Drain
// lets running handlers finish after ctx has ended.
//
// A single process with n = 1 gets the items in order: by priority, then by commit. With more,
// they begin in about that order.
func (q *Queue[T]) Consume(ctx context.Context, n int, handle func(ctx context.Context, d *Delivery[T]) error) error {
	return q.q.consume(ctx, n, func(ctx context.Context, t *take) ([]clientv3.Op, error) {
		d, err := delivery[T](t)
		if err != nil {
			return nil, err
		}
		err = handle(ctx, d)
		return d.ops, err
	})
}

// RetryAfter makes a handler's item available again after delay, to the millisecond, for this
// process or another. It does not count as an attempt.
func RetryAfter(delay time.Duration) error { return backlog.Later(delay) }

// Reject sends a handler's item to the dead letters, with this reason. Return it when another
// attempt cannot help.
func Reject(reason string) error { return backlog.Never(reason) }

// Receive waits for items and returns up to n of them. Settle each by Delivery.Settle. An item
// that is never settled stays with this process while that lives. An item that cannot be
// decoded as T goes to the dead letters.
func (q *Queue[T]) Receive(ctx context.Context, n int) ([]*Delivery[T], error) {
	var ds []*Delivery[T]
	err := q.q.receive(ctx, n, func(t *take) error {
		d, err := delivery[T](t)
		if err == nil {
			ds = append(ds, d)
		}
		return err
	})
	return ds, err
}

func delivery[T any](t *take) (*Delivery[T], error) {
	it, err := itemOf[T](t.id, t.state, t.label, t.payload)
	if err != nil {
		return nil, Reject(err.Error())
	}
	return &Delivery[T]{Item: it, t: t}, nil
}

// OnAck adds operations to the transaction that settles the item as done. Either all take
// effect, or none. If the server refuses them, the item has failed. There may be up to 100, and
// none may touch a key twice. A full store has a reserve for acks, but not for what these operations
// add: then Consume keeps the item until there is space, and Settle returns the refusal.
func (d *Delivery[T]) OnAck(ops ...clientv3.Op) { d.ops = append(d.ops, ops...) }

// Valid reports whether this process has the item now. It asks nobody.
func (d *Delivery[T]) Valid() bool { return d.t.valid() }

// Fence returns the fencing token: later deliveries of one item have higher ones.
func (d *Delivery[T]) Fence() int64 { return d.t.mod }

// Guard returns a condition for any etcd transaction: that this delivery is neither settled nor
// lost.
func (d *Delivery[T]) Guard() clientv3.Cmp { return d.t.guard() }

// Context returns a context that ends with parent, when this process may lose the item, and
// when the item is settled. See Held.Context.
func (d *Delivery[T]) Context(parent context.Context) context.Context { return d.t.context(parent) }

// Deadline returns until when this process has the item if the cluster stops answering. See
// Held.Deadline, also for the side effects of the first call. After a Break it does not move any more.
func (d *Delivery[T]) Deadline() time.Time { return d.t.deadline() }

// Settle ends a delivery of Receive. result means the same as the result of a handler; see
// Consume. Settle returns when the outcome is on the disks of a majority, or when this process
// has lost its lease.
//
// If the error wraps ErrLost, it was too late: another consumer has the item, or will get it.
// If it wraps ErrUnknownOutcome, that is not known. After any other error you can settle the
// delivery again. After success, Settle does nothing more. Calls at the same time wait for each
// other. In a handler of Consume, the first successful Settle counts, and not the handler's
// result.
func (d *Delivery[T]) Settle(result error) error {
	if !d.t.awaitTurn() {
		return nil
	}
	v := backlog.Judge(result, d.t.state.Attempt, false, d.t.k.of.retries())
	ops := d.ops
	if v.Fate != backlog.Done {
		ops = nil
	}
	c := make(chan error, 1)
	d.t.end(v, ops, func(err error) { c <- err })
	return d.t.endTurn(<-c)
}

// awaitTurn waits for a Settle that is under way. If two ran at the same time, a repeated request
// could mistake the other's result for its own. It returns false if the item is settled.
func (t *take) awaitTurn() bool {
	for {
		t.k.q.mu.Lock()
		before, settled := t.settling, t.settled
		if before == nil && !settled {
			t.settling = make(chan struct{})
		}
		t.k.q.mu.Unlock()
		if before == nil {
			return !settled
		}
		<-before
	}
}

func (t *take) endTurn(err error) error {
	t.k.q.mu.Lock()
	defer t.k.q.mu.Unlock()
	close(t.settling)
	t.settling, t.settled = nil, err == nil
	switch {
	case errors.Is(err, ErrUnknownOutcome):
		t.doubt = true
	case t.doubt && errors.Is(err, ErrLost):
		return fmt.Errorf("%w: an earlier call may have settled it: %w", ErrUnknownOutcome, err)
	}
	return err
}

package sample

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorate/quorate/recipes"
)

// A verifier is one run of Use.
type verifier struct {
	*recipes.Client
	ctx    context.Context
	before Picture
}

// Use works with the data as another process would. First it checks that the sample's locks are
// still held. Then it revokes all leases, and takes everything over.
func Use(ctx context.Context, c *recipes.Client) error {
	before, err := Look(ctx, c)
	if err != nil {
		return err
	}
	u := verifier{c, ctx, before}
	if err := errors.Join(u.checkStillHeld(), u.checkRecords()); err != nil {
		return err
	}
	if err := u.revoke(); err != nil {
		return err
	}
	for _, part := range []func() error{u.checkLocks, u.checkElection, u.checkQueues, u.checkConditionQueues, u.checkRegistry} {
		if err := part(); err != nil {
			return err
		}
	}
	return nil
}

// checkStillHeld checks that nothing that is held is given to a second holder.
func (v verifier) checkStillHeld() error {
	if _, err := v.Mutex("held").TryLock(v.ctx); !errors.Is(err, recipes.ErrLocked) {
		return fmt.Errorf("TryLock of a lock that is held: %v", err)
	}
	if _, err := v.RWMutex("read").TryLock(v.ctx); !errors.Is(err, recipes.ErrLocked) {
		return fmt.Errorf("TryLock of a lock that has readers: %v", err)
	}
	if _, err := v.Semaphore("licences", 9).TryAcquire(v.ctx, 1); !errors.Is(err, recipes.ErrLocked) {
		return fmt.Errorf("TryAcquire of a semaphore behind who waits: %v", err)
	}
	r, err := recipes.NewQueue[string](v, "orders", queueOptions("orders")).Enqueue(v.ctx, "again", recipes.ItemOptions{ID: "order 1"})
	if err != nil || !r.Duplicate {
		return fmt.Errorf("an item whose ID was enqueued: %+v, %v", r, err)
	}
	short, cancel := context.WithTimeout(v.ctx, 200*time.Millisecond)
	defer cancel()
	if _, err := recipes.NewQueue[string](v, "full", queueOptions("full")).Enqueue(short, "3"); err == nil {
		return errors.New("a full queue took one more")
	}
	return nil
}

// revoke revokes the sample's leases, as if they had expired.
func (v verifier) revoke() error {
	var leases []int64
	for _, key := range v.before.Keys {
		if key.Lease != 0 && !slices.Contains(leases, key.Lease) {
			leases = append(leases, key.Lease)
		}
	}
	if len(leases) == 0 {
		return errors.New("the sample has no lease")
	}
	return recipes.RevokeLeases(v.ctx, v.Etcd(), leases)
}

// checkLocks checks that fencing tokens increase.
func (v verifier) checkLocks() error {
	before := v.before.Locks["held"]
	h, err := v.Mutex("held").TryLock(v.ctx)
	if err != nil {
		return fmt.Errorf("lock what is free: %w", err)
	}
	if h.Fence() <= before.Holders[0].Fence || h.Fence() <= before.Waiters[0].Fence {
		return fmt.Errorf("the next holder has fence %d, after %+v", h.Fence(), before)
	}
	if _, err := v.Semaphore("licences", 1).TryAcquire(v.ctx, 3); err != nil { // the limit that was set counts
		return fmt.Errorf("take all of the semaphore: %w", err)
	}
	return h.Release(v.ctx)
}

func (v verifier) checkElection() error {
	l, err := v.Election("boss").Campaign(v.ctx, "third")
	if err != nil {
		return err
	}
	if before := v.before.Elections["boss"].Leader; l.Fence() <= before.Fence {
		return fmt.Errorf("the next leader has fence %d, after %+v", l.Fence(), before)
	}
	return l.Resign(v.ctx)
}

// checkQueues checks that each item is delivered once and in order, including a requeued dead letter.
func (v verifier) checkQueues() error {
	dead, paused := recipes.NewQueue[string](v, "dead"), recipes.NewQueue[string](v, "paused")
	if err := errors.Join(dead.Requeue(v.ctx, v.before.Dead[0].ID), paused.Resume(v.ctx)); err != nil {
		return err
	}
	for name, want := range map[string][]string{"orders": orders, "strict": {"1", "2"}, "full": {"1", "2"}, "paused": {"1"}, "dead": {"1"}, "taken": {"1"}} {
		q := recipes.NewQueue[string](v, name, queueOptions(name))
		if err := checkDeliveries(v.ctx, q, name, want); err != nil {
			return err
		}
	}
	later, err := recipes.NewQueue[string](v, "later").Info(v.ctx)
	if err == nil && later.Delayed != 1 {
		err = fmt.Errorf("the delayed item does not wait any more: %+v", later)
	}
	return err
}

func checkDeliveries(ctx context.Context, q *recipes.Queue[string], name string, want []string) error {
	var got []string
	for len(got) < len(want) {
		ds, err := q.Receive(ctx, 1)
		if err != nil {
			return fmt.Errorf("queue %q gave %.200q, and then: %w", name, got, err)
		}
		got = append(got, ds[0].Value)
		if name == "taken" && ds[0].Attempt != 2 {
			return fmt.Errorf("an item whose consumer is gone comes with attempt %d", ds[0].Attempt)
		}
		if err := ds[0].Settle(nil); err != nil {
			return err
		}
	}
	if n, err := q.Len(ctx); err != nil || n != 0 || !slices.Equal(got, want) {
		return fmt.Errorf("queue %q gave %.200q, want %.200q, and has %d items left, %v", name, got, want, n, err)
	}
	return nil
}

// checkConditionQueues checks that only the released items are ready.
func (v verifier) checkConditionQueues() error {
	for name, want := range map[string]recipes.QueueInfo{"closed": {Held: 2}, "opened": {Ready: 1, Held: 1}} {
		i, err := conditionQueue(v, name).Info(v.ctx)
		if err != nil || i.Ready != want.Ready || i.Held != want.Held {
			return fmt.Errorf("the condition queue %q is %+v, %v", name, i, err)
		}
	}
	return nil
}

// checkRegistry checks that an expired instance is no longer listed.
func (v verifier) checkRegistry() error {
	r, err := v.Register(v.ctx, recipes.Instance{Service: "web", ID: "one", Addr: "10.0.0.3:80"})
	if err != nil {
		return err
	}
	i, err := v.Service("web").Info(v.ctx)
	if err != nil || len(i.Instances) != 1 || i.Instances[0].Addr != "10.0.0.3:80" {
		return fmt.Errorf("the service is %+v, %v", i, err)
	}
	return r.Close(v.ctx)
}

//go:build full

package recipes_test

// docs/tables.md prints these functions, and docs/queues.md the body of addToTotal.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

// A Claim is a device's right to an address.
type Claim struct {
	Address string
	Until   time.Time
}

// addAddress adds an address to the pool. It does nothing for a known one, so every start may call it.
func addAddress(ctx context.Context, src recipes.Source, address string) error {
	known, free := recipes.NewTable[bool](src, "addresses"), recipes.NewTable[bool](src, "free")
	return recipes.Transact(ctx, src, func(tx *recipes.Tx) error {
		_, found, err := known.Get(tx, address)
		if !found {
			known.Create(tx, address, true)
			free.Create(tx, address, true)
		}
		return err
	})
}

// claimAddress gives a device an address for an hour, or extends the claim that it has.
func claimAddress(ctx context.Context, src recipes.Source, device string) (Claim, error) {
	claims, free := recipes.NewTable[Claim](src, "claims"), recipes.NewTable[bool](src, "free")
	return recipes.TransactValue(ctx, src, func(tx *recipes.Tx) (Claim, error) {
		claim, found, err := claims.Get(tx, device)
		if !found {
			first, err := free.List(tx, recipes.ListOptions{Max: 1})
			if len(first) == 0 {
				return claim, cmp.Or(err, errors.New("no address is free"))
			}
			claim.Address = first[0].Key
			free.Delete(tx, claim.Address)
			recipes.NewQueue[string](src, "expiries").EnqueueTx(tx, device, recipes.ItemOptions{Delay: time.Hour})
		}
		claim.Until = time.Now().Add(time.Hour)
		claims.Put(tx, device, claim)
		return claim, err
	})
}

// returnAddress handles a job of the queue "expiries". Every machine consumes that queue.
func returnAddress(ctx context.Context, src recipes.Source, job *recipes.Delivery[string]) error {
	claims, free := recipes.NewTable[Claim](src, "claims"), recipes.NewTable[bool](src, "free")
	return recipes.Transact(ctx, src, func(tx *recipes.Tx) error {
		claim, found, err := claims.Get(tx, job.Value)
		if left := time.Until(claim.Until); left > 0 {
			return recipes.RetryAfter(left) // the claim was extended
		}
		if found {
			claims.Delete(tx, job.Value)
			free.Create(tx, claim.Address, true)
		}
		job.AckTx(tx)
		return err
	})
}

// A Customer stays until its meters are gone, so that its ID cannot be used again meanwhile.
type Customer struct{ Deleted bool }

// A Meter is a row with the key CUSTOMER/METER. The table "serials" keeps its Serial unique.
type Meter struct{ Serial string }

// deleteCustomer marks a customer as deleted, and leaves the rest to a job.
func deleteCustomer(ctx context.Context, src recipes.Source, id string) error {
	customers := recipes.NewTable[Customer](src, "customers")
	return recipes.Transact(ctx, src, func(tx *recipes.Tx) error {
		c, found, err := customers.Get(tx, id)
		if found && !c.Deleted {
			c.Deleted = true
			customers.Put(tx, id, c)
			recipes.NewQueue[string](src, "deletions").EnqueueTx(tx, id)
		}
		return err
	})
}

// deleteMeters handles a job of the queue "deletions". After a crash, another consumer deletes the rest.
func deleteMeters(ctx context.Context, src recipes.Source, job *recipes.Delivery[string]) error {
	meters, serials := recipes.NewTable[Meter](src, "meters"), recipes.NewTable[string](src, "serials")
	for {
		deleted, err := recipes.TransactValue(ctx, src, func(tx *recipes.Tx) (int, error) {
			page, err := meters.List(tx, recipes.ListOptions{Prefix: job.Value + "/", Max: 25})
			for _, r := range page {
				meters.Delete(tx, r.Key)
				serials.Delete(tx, r.Value.Serial)
			}
			if len(page) == 0 {
				recipes.NewTable[Customer](src, "customers").Delete(tx, job.Value)
				job.AckTx(tx)
			}
			return len(page), err
		}, recipes.TxOptions{Guard: job})
		if err != nil || deleted == 0 {
			return err
		}
	}
}

// enqueueReadings is a scheduled job. If its run starts again after a crash, it continues at the stored cursor.
func enqueueReadings(ctx context.Context, src recipes.Source, run *schedule.Job) error {
	meters, cursors := recipes.NewTable[Meter](src, "meters"), recipes.NewTable[string](src, "reading-cursors")
	slot := run.Slot.Format(time.RFC3339Nano)
	for {
		enqueued, err := recipes.TransactValue(ctx, src, func(tx *recipes.Tx) (int, error) {
			after, _, err := cursors.Get(tx, slot)
			if err != nil {
				return 0, err
			}
			page, err := meters.List(tx, recipes.ListOptions{After: after, Max: 25})
			for _, r := range page {
				recipes.NewQueue[string](src, "readings").EnqueueTx(tx, r.Key)
				after = r.Key
			}
			cursors.Put(tx, slot, after, recipes.RowOptions{TTL: 30 * 24 * time.Hour})
			return len(page), err
		}, recipes.TxOptions{Guard: run})
		if err != nil || enqueued == 0 {
			return err
		}
	}
}

func addToTotal(ctx context.Context, src recipes.Source, job *recipes.Delivery[int]) error {
	totals := recipes.NewTable[int](src, "totals")
	return recipes.Transact(ctx, src, func(tx *recipes.Tx) error {
		total, _, err := totals.Get(tx, "sales")
		totals.Put(tx, "sales", total+job.Value)
		job.AckTx(tx)
		return err
	})
}

func consumeWith[T any](p *nodetest.Process, queue string, handle func(context.Context, recipes.Source, *recipes.Delivery[T]) error) {
	go recipes.NewQueue[T](p, queue).Consume(p.Context(), 1, func(ctx context.Context, job *recipes.Delivery[T]) error { return handle(ctx, p, job) })
}

func listRows[T any](t *testing.T, src recipes.Source, table string) []recipes.Row[T] {
	return must(recipes.TransactValue(t.Context(), src, func(tx *recipes.Tx) ([]recipes.Row[T], error) {
		return recipes.NewTable[T](src, table).List(tx, recipes.ListOptions{})
	}))
}

func addMeters(t *testing.T, src recipes.Source, customer string, count int) {
	must(0, transact(t.Context(), src.Recipes(), func(tx *recipes.Tx) {
		for i := range count {
			key, serial := fmt.Sprintf("%s/%03d", customer, i), fmt.Sprint(customer, "-", i)
			recipes.NewTable[Meter](src, "meters").Create(tx, key, Meter{serial})
			recipes.NewTable[string](src, "serials").Create(tx, serial, key)
		}
	}))
}

// crashAtFirstWrite crashes p as soon as something changes below prefix. Its later requests are slow.
func crashAtFirstWrite(t *testing.T, v *nodetest.VirtualNode, p *nodetest.Process, prefix string, start func()) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	changes := v.Recipes().Etcd().Watch(ctx, prefix, clientv3.WithPrefix())
	p.Faults(nodetest.Faults{Delay: 1, MaxDelay: 100 * time.Millisecond})
	start()
	<-changes
	p.Crash()
}

func TestAddressPool(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx := t.Context()
		fill := func() {
			must(0, errors.Join(addAddress(ctx, v, "10.0.0.1"), addAddress(ctx, v, "10.0.0.2")))
		}
		fill()
		a, b := must(claimAddress(ctx, v, "a")), must(claimAddress(ctx, v, "b"))
		fill()
		if c, err := claimAddress(ctx, v, "c"); err == nil || a.Address == b.Address {
			t.Fatalf("two addresses went to %v, %v and %v", a, b, c)
		}
		consumeWith(v.Process("box1"), "expiries", returnAddress)
		v.Elapse(2 * time.Minute)
		must(claimAddress(ctx, v, "a"))
		v.Elapse(59 * time.Minute)
		if free := listRows[bool](t, v, "free"); len(free) != 1 || free[0].Key != b.Address {
			t.Errorf("after one extension, these are free: %v", free)
		}
		v.Elapse(2 * time.Minute)
		if free := listRows[bool](t, v, "free"); len(free) != 2 {
			t.Errorf("after both claims, these are free: %v", free)
		}
	})
}

func TestDeletionSurvivesCrash(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		addMeters(t, v, "c1", 45)
		addMeters(t, v, "c10", 1)
		create := func() error {
			return transact(t.Context(), v, func(tx *recipes.Tx) { recipes.NewTable[Customer](v, "customers").Create(tx, "c1", Customer{}) })
		}
		must(0, create())
		must(0, deleteCustomer(t.Context(), v, "c1"))
		wantError(t, create(), recipes.ErrExists)
		box1 := v.Process("box1")
		crashAtFirstWrite(t, v, box1, "meters/", func() { consumeWith(box1, "deletions", deleteMeters) })
		if left := len(listRows[Meter](t, v, "meters")); left != 21 {
			t.Fatalf("the crash has left %d meters", left)
		}
		consumeWith(v.Process("box2"), "deletions", deleteMeters)
		v.Elapse(time.Minute)
		if meters, serials := listRows[Meter](t, v, "meters"), listRows[string](t, v, "serials"); len(meters) != 1 || len(serials) != 1 {
			t.Errorf("left: %v, %v", meters, serials)
		}
		must(0, create())
	})
}

func TestRunEnqueuesEachRowOnce(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		addMeters(t, v, "c1", 45)
		start := func(p *nodetest.Process) {
			go schedule.Run(p.Context(), p, "read", schedule.Every(5*time.Minute), func(ctx context.Context, run *schedule.Job) error {
				return enqueueReadings(ctx, p, run)
			})
		}
		wantJobs := func(want int) {
			t.Helper()
			if got := must(recipes.NewQueue[string](v, "readings").Info(t.Context())).Ready; got != want {
				t.Fatalf("%d jobs, want %d", got, want)
			}
		}
		box1 := v.Process("box1")
		crashAtFirstWrite(t, v, box1, "reading-cursors/", func() { start(box1) })
		wantJobs(25)
		start(v.Process("box2"))
		v.Elapse(time.Minute)
		wantJobs(45)
		v.Elapse(5 * time.Minute)
		wantJobs(90)
	})
}

func TestTotalCountsEachJobOnce(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		for range 10 {
			must(recipes.NewQueue[int](v, "sales").Enqueue(t.Context(), 1))
		}
		box1 := v.Process("box1")
		box1.Faults(nodetest.Faults{Unknown: 0.3})
		consumeWith(box1, "sales", addToTotal)
		v.Elapse(5 * time.Minute)
		if totals := listRows[int](t, v, "totals"); len(totals) != 1 || totals[0].Value != 10 {
			t.Errorf("totals: %v", totals)
		}
	})
}

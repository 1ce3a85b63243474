package recipes_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/recipes"
)

// An explicit Settle overrides the handler's result.
func TestQueueSettledInHandler(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		const n = 16 // settled together, and so by one transaction
		c, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		must(q.EnqueueAll(w.ctx, make([]int, n)))
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		var all sync.WaitGroup
		var again atomic.Int32
		all.Add(n)
		q.Consume(ctx, n, func(_ context.Context, d *recipes.Delivery[int]) error {
			if d.Attempt > 1 {
				again.Add(1)
				return nil
			}
			err := d.Settle(errors.New("not yet"))
			all.Done()
			all.Wait()
			if err != nil {
				t.Error(err)
			}
			return nil
		})
		if got := again.Load(); got != n {
			t.Errorf("%d of %d items were redelivered", got, n)
		}
	})
}

// Settle fails after the handler has released the item.
func TestQueueSettledAfterHandler(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		const n = 16
		c, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		must(q.EnqueueAll(w.ctx, make([]int, n)))
		ctx, cancel := context.WithCancel(w.ctx)
		kept := make(chan *recipes.Delivery[int], n)
		consumed := make(chan error)
		go func() {
			consumed <- q.Consume(ctx, n, func(_ context.Context, d *recipes.Delivery[int]) error {
				kept <- d
				return recipes.RetryAfter(time.Hour)
			})
		}()
		time.Sleep(time.Second)
		var late sync.WaitGroup
		for range n {
			late.Go(func() {
				if err := (<-kept).Settle(nil); !errors.Is(err, recipes.ErrLost) {
					t.Errorf("a late Settle: %v", err)
				}
			})
		}
		late.Wait()
		if got := must(q.Len(w.ctx)); got != n {
			t.Errorf("%d of %d items are left", got, n)
		}
		cancel()
		<-consumed
	})
}

// A consumer that lost its lease cannot settle another consumer's item.
func TestQueueLateSettle(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		a, f := w.process(recipes.Options{TTL: 2 * time.Second})
		b, _ := w.process(recipes.Options{})
		qa, qb := recipes.NewQueue[int](a, "a"), recipes.NewQueue[int](b, "a")
		must(qa.EnqueueAll(w.ctx, []int{0, 1, 2}))
		late := must(qa.Receive(w.ctx, 3))
		ctx := late[0].Context(w.ctx)
		f.set(func(f *faults) { f.cut = true })
		ds := must(qb.Receive(w.ctx, 3))
		if late[0].Valid() || ctx.Err() == nil {
			t.Error("two consumers hold the same item")
		}
		f.heal()
		for i, result := range []error{nil, errors.New("failed"), recipes.Reject("bad")} {
			late[i].OnAck(put("done", "by the wrong one"))
			if err := late[i].Settle(result); !errors.Is(err, recipes.ErrLost) {
				t.Errorf("a late %v: %v", result, err)
			}
		}
		if len(keysUnder(t, w.m.Client(), "done")) != 0 {
			t.Error("a late OnAck was applied")
		}
		for _, d := range ds {
			if !d.Valid() {
				t.Errorf("%d was lost to a late settle", d.Value)
			}
			if err := d.Settle(nil); err != nil {
				t.Error(err)
			}
		}
	})
}

// Batched settlements get individual results: some are too late, and some in time.
func TestQueueLateSettles(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		a, f := w.process(recipes.Options{TTL: 2 * time.Second})
		b, _ := w.process(recipes.Options{})
		qa, qb := recipes.NewQueue[int](a, "a"), recipes.NewQueue[int](b, "a")
		must(qa.EnqueueAll(w.ctx, []int{0, 1, 2, 3, 4, 5, 6, 7}))
		late := must(qa.Receive(w.ctx, 8))
		f.set(func(f *faults) { f.cut = true })
		ds := must(qb.Receive(w.ctx, 4))
		f.heal()
		var wg sync.WaitGroup
		for i, d := range late {
			wg.Go(func() {
				if err := d.Settle(nil); (i < 4 && !errors.Is(err, recipes.ErrLost)) || (i >= 4 && err != nil) {
					t.Errorf("%d: %v", i, err)
				}
			})
		}
		wg.Wait()
		for _, d := range ds {
			if err := d.Settle(nil); err != nil {
				t.Errorf("%d was lost to a late settle: %v", d.Value, err)
			}
		}
		if n := must(qb.Len(w.ctx)); n != 0 {
			t.Errorf("%d are left", n)
		}
	})
}

// A Settle whose response is lost takes effect once, and reports success.
func TestQueueSettleUnanswered(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		must(q.EnqueueAll(w.ctx, []int{0, 1, 2, 3}))
		for _, d := range must(q.Receive(w.ctx, 4)) {
			d.OnAck(put("done", ""))
			first := true
			f.set(func(f *faults) { f.lostReply = func(int) bool { defer func() { first = false }(); return first } })
			if err := d.Settle([]error{nil, errors.New("x"), recipes.Reject("x"), recipes.RetryAfter(time.Hour)}[d.Value]); err != nil {
				t.Errorf("%d: %v", d.Value, err)
			}
			if err := d.Settle(errors.New("again")); err != nil {
				t.Errorf("%d, again: %v", d.Value, err)
			}
		}
		if i := must(q.Info(w.ctx)); i.Delayed != 2 || i.Dead != 1 || i.Taken != 0 {
			t.Errorf("%+v", i)
		}
		if r := must(w.m.Client().Get(w.ctx, "done")); len(r.Kvs) != 1 || r.Kvs[0].Version != 1 {
			t.Errorf("done: %v", r.Kvs)
		}
	})
}

// While a Settle is in flight, the item cannot be settled differently or removed. So nil always means that this result
// was applied.
func TestQueueSettledByOne(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		id := must(q.Enqueue(w.ctx, 0)).ID
		d := must(q.Receive(w.ctx, 1))[0]
		d.OnAck(put("done", ""))
		f.set(func(f *faults) { f.dropNext = true })
		settled := make(chan error)
		go func() { settled <- d.Settle(nil) }()
		synctest.Wait() // its first request is lost, but has not timed out yet
		if err := recipes.NewQueue[int](w.any, "a").Remove(w.ctx, id); !errors.Is(err, recipes.ErrTaken) {
			t.Errorf("removed meanwhile: %v", err)
		}
		if err := d.Settle(recipes.Reject("bad")); err != nil {
			t.Errorf("settled meanwhile: %v", err)
		}
		if err := <-settled; err != nil || len(keysUnder(t, w.m.Client(), "done")) != 1 {
			t.Errorf("%v, and what OnAck added was not applied", err)
		}
	})
}

// If the lease is gone too, the outcome is unknown.
func TestQueueSettleUnanswerable(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		a, f := w.process(recipes.Options{TTL: 2 * time.Second})
		b, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[int](a, "a")
		must(q.Enqueue(w.ctx, 0))
		d := must(q.Receive(w.ctx, 1))[0]
		late := make(chan struct{})
		f.set(func(f *faults) { f.late = late })
		time.AfterFunc(time.Second, func() { f.set(func(f *faults) { f.cut = true }) })
		if err := d.Settle(nil); !errors.Is(err, recipes.ErrUnknownOutcome) || !errors.Is(err, recipes.ErrLost) {
			t.Errorf("settled: %v", err)
		}
		f.heal()
		d = must(recipes.NewQueue[int](b, "a").Receive(w.ctx, 1))[0]
		close(late) // now the settling arrives
		synctest.Wait()
		if err := d.Settle(nil); err != nil || d.Attempt != 2 {
			t.Errorf("attempt %d: %v", d.Attempt, err)
		}
	})
}

// After an unknown outcome, a second Settle reports an unknown outcome too.
func TestQueueSettleStaysUnknown(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{TTL: 2 * time.Second})
		q := recipes.NewQueue[int](c, "a")
		must(q.Enqueue(w.ctx, 0))
		d := must(q.Receive(w.ctx, 1))[0]
		f.set(func(f *faults) { f.lostReply = func(int) bool { f.cut = true; return true } })
		for range 2 {
			if err := d.Settle(nil); !errors.Is(err, recipes.ErrUnknownOutcome) || !errors.Is(err, recipes.ErrLost) {
				t.Errorf("settled: %v", err)
			}
			f.heal()
		}
		if n := must(q.Len(w.ctx)); n != 0 {
			t.Errorf("%d are left", n)
		}
	})
}

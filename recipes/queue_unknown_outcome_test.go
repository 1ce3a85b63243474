package recipes_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/recipes"
)

// secondRefused makes the next transaction take effect without a response, and has the server reject the one after it.
func secondRefused(f *faults, do func() error) error {
	f.set(func(f *faults) { f.lostReply = nth(f.txns + 1) })
	done := make(chan error, 1)
	go func() { done <- do() }()
	synctest.Wait() // it is about to be sent again
	f.set(func(f *faults) { f.rejectNext = true })
	return <-done
}

// If the first attempt succeeded without a response and the second was rejected, Enqueue does not claim that it had no
// effect.
func TestQueueEnqueueRefusedLater(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		err := secondRefused(f, func() error {
			_, err := q.Enqueue(w.ctx, 1, recipes.ItemOptions{ID: "x"})
			return err
		})
		if n := must(q.Len(w.ctx)); n != 1 || !errors.Is(err, recipes.ErrUnknownOutcome) {
			t.Errorf("%d items, and the call returned %v", n, err)
		}
	})
}

// Likewise, Settle does not claim that a settled delivery is still open.
func TestQueueSettleRefusedLater(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		must(q.Enqueue(w.ctx, 1))
		d := must(q.Receive(w.ctx, 1))[0]
		err := secondRefused(f, func() error { return d.Settle(nil) })
		if n := must(q.Len(w.ctx)); n != 0 || !errors.Is(err, recipes.ErrUnknownOutcome) {
			t.Errorf("%d items, and the call returned %v", n, err)
		}
	})
}

// A retry does not get ErrFull because its own first attempt took the last slot.
func TestQueueRetryIntoLastSlot(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a", recipes.QueueOptions{Bound: 2})
		f.set(func(f *faults) { f.lostReply = nth(1) })
		rs, err := q.EnqueueAll(w.ctx, []int{1, 2}, recipes.ItemOptions{ID: "x"})
		if n := must(q.Len(w.ctx)); n != 2 || err != nil || len(rs) != 2 || rs[0].Duplicate || rs[1].Duplicate {
			t.Errorf("%d items, and the call returned %+v, %v", n, rs, err)
		}
	})
}

// An enqueue does not report a plain ErrFull while an earlier attempt may still succeed.
func TestQueueFullWhileInFlight(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		o := recipes.QueueOptions{Bound: 1}
		q := recipes.NewQueue[int](c, "a", o)
		late := make(chan struct{})
		f.set(func(f *faults) { f.late, f.lateOnce = late, true })
		done := make(chan error, 1)
		go func() {
			_, err := q.Enqueue(w.ctx, 1, recipes.ItemOptions{ID: "x"})
			done <- err
		}()
		synctest.Wait()
		other := recipes.NewQueue[int](w.any, "a", o)
		must(other.Enqueue(w.ctx, 2))
		if err := <-done; !errors.Is(err, recipes.ErrUnknownOutcome) || !errors.Is(err, recipes.ErrFull) {
			t.Error(err)
		}
		collect(w, other, 1)
		close(late)
		synctest.Wait()
		if n := must(q.Len(w.ctx)); n != 1 {
			t.Errorf("%d items: nothing came late", n)
		}
	})
}

// An item is settled even if the first attempt was lost and the second rejected.
func TestQueueEventuallySettled(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		must(q.Enqueue(w.ctx, 1))
		ctx, cancel := context.WithCancel(w.ctx)
		defer cancel()
		late := make(chan struct{})
		defer close(late)
		go q.Consume(ctx, 1, func(context.Context, *recipes.Delivery[int]) error {
			f.set(func(f *faults) { f.late, f.lateOnce = late, true })
			return nil
		})
		for lost := false; !lost; time.Sleep(time.Millisecond) {
			f.set(func(f *faults) {
				lost = f.lateOnce && f.late == nil
				f.rejectNext = lost
			})
		}
		time.Sleep(5 * time.Second)
		if n := must(q.Len(w.ctx)); n != 0 {
			t.Errorf("%d items are left", n)
		}
	})
}

// An ID's window starts when its item is stored, however long the enqueue took.
func TestQueueWindowAfterOutage(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a", recipes.QueueOptions{Window: time.Minute})
		must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{ID: "before"}))
		f.set(func(f *faults) { f.cut = true })
		time.AfterFunc(70*time.Second, f.heal)
		must(q.Enqueue(w.ctx, 1, recipes.ItemOptions{ID: "x"}))
		time.Sleep(50 * time.Second)
		if r := must(q.Enqueue(w.ctx, 1, recipes.ItemOptions{ID: "x"})); !r.Duplicate {
			t.Error("forgotten after 50 s")
		}
	})
}

// A request that is lost with its server is retried soon.
func TestQueueLostRequests(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		q := recipes.NewQueue[string](c, "a")
		read := func(f *faults, lost bool) { f.noReads = lost }
		grant := func(f *faults, lost bool) { f.noGrants = lost }
		write := func(f *faults, lost bool) { f.dropNext = lost }
		for _, tc := range []struct {
			name string
			lose func(f *faults, lost bool)
			do   func(ctx context.Context) error
		}{
			{"enqueue", grant, func(ctx context.Context) error {
				_, err := q.Enqueue(ctx, strings.Repeat("x", 2000), recipes.ItemOptions{ID: "a"})
				return err
			}},
			{"length", read, func(ctx context.Context) error { _, err := q.Len(ctx); return err }},
			{"all queues", read, func(ctx context.Context) error { _, err := c.Queues(ctx); return err }},
			{"receive", read, func(ctx context.Context) error {
				ds, err := q.Receive(ctx, 1)
				if err == nil {
					err = ds[0].Settle(recipes.RetryAfter(0))
				}
				return err
			}},
			{"remove", write, func(ctx context.Context) error { return q.Remove(ctx, "a") }},
		} {
			if tc.name == "receive" { // its payload alone is to get lost
				must(q.Receive(w.ctx, 1))[0].Settle(recipes.RetryAfter(0))
			}
			f.set(func(f *faults) { tc.lose(f, true) })
			time.AfterFunc(500*time.Millisecond, func() { f.set(func(f *faults) { tc.lose(f, false) }) }) // not healed: what was sent stays lost
			ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
			if err := tc.do(ctx); err != nil {
				t.Errorf("%s: %v", tc.name, err)
			}
			cancel()
		}
	})
}

// A payload is read after an outage of minutes, in which each attempt failed immediately.
func TestQueuePayloadAfterOutage(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		q := recipes.NewQueue[string](c, "a")
		must(q.Enqueue(w.ctx, strings.Repeat("x", 2000)))
		f.set(func(f *faults) { f.failing = func(key string) bool { return strings.Contains(key, "/payload/") } })
		time.AfterFunc(3*time.Minute, f.heal)
		ctx, cancel := context.WithTimeout(w.ctx, 4*time.Minute)
		defer cancel()
		if _, err := q.Peek(ctx, 1); err != nil {
			t.Error(err)
		}
	})
}

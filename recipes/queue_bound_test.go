package recipes_test

import (
	"errors"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// Close does not wait for an enqueue that is reserving slots during an outage.
func TestCloseWhileReservingSlots(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		f.set(func(f *faults) { f.cut = true })
		ended := make(chan error, 1)
		go func() {
			_, err := recipes.NewQueue[int](c, "a", recipes.QueueOptions{Bound: 1}).Enqueue(w.ctx, 0)
			ended <- err
		}()
		time.Sleep(time.Second)
		closed := make(chan error, 1)
		go func() { closed <- c.Close(w.ctx) }()
		select {
		case err := <-closed:
			check(t, err)
		case <-time.After(5 * time.Second):
			t.Error("Close hangs")
			f.heal()
		}
		if err := <-ended; !errors.Is(err, recipes.ErrClosed) {
			t.Error(err)
		}
	})
}

// A bounded queue accepts as many items of a batch as fit, so a producer makes progress even if the batch never fits.
func TestQueuePartialCapacity(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a", recipes.QueueOptions{Bound: 3})
		todo := []int{0, 1, 2, 3, 4, 5, 6}
		for _, want := range []int{3, 3, 1} {
			rs, err := q.EnqueueAll(w.ctx, todo)
			if len(rs) != want || (len(rs) < len(todo)) != errors.Is(err, recipes.ErrFull) {
				t.Fatalf("%d of %d were enqueued: %v", len(rs), len(todo), err)
			}
			for i, d := range collect(w, q, want) {
				if d.Value != todo[i] {
					t.Errorf("got %d, want %d", d.Value, todo[i])
				}
			}
			todo = todo[len(rs):]
		}
	})
}

// A duplicate enqueue does not get ErrFull.
func TestQueueFullOfDuplicates(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a", recipes.QueueOptions{Bound: 2})
		must(q.EnqueueAll(w.ctx, []int{0, 1}, recipes.ItemOptions{ID: "x"}))
		rs, err := q.EnqueueAll(w.ctx, []int{0, 1, 2}, recipes.ItemOptions{ID: "x"})
		if len(rs) != 2 || !rs[0].Duplicate || !rs[1].Duplicate || !errors.Is(err, recipes.ErrFull) {
			t.Errorf("%+v, %v", rs, err)
		}
	})
}

// A retry after a slot conflict reuses its lease.
func TestQueueOneLeaseForManyTries(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		o := recipes.QueueOptions{Bound: 1}
		q, other := recipes.NewQueue[int](c, "a", o), recipes.NewQueue[int](w.any, "a", o)
		f.set(func(f *faults) { f.lag = 2 * time.Second }) // its stale cache shows a free slot
		must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{ID: "first"}))
		collect(w, other, 1)
		time.Sleep(5 * time.Second)
		must(other.Enqueue(w.ctx, 1))
		before := len(must(w.m.Client().Leases(w.ctx)).Leases)
		f.set(func(f *faults) { f.txns = 0 })
		if _, err := q.Enqueue(w.ctx, 2, recipes.ItemOptions{ID: "second"}); !errors.Is(err, recipes.ErrFull) {
			t.Error(err)
		}
		f.set(func(f *faults) {
			if n := len(must(w.m.Client().Leases(w.ctx)).Leases) - before; n > 0 || f.txns < 3 {
				t.Errorf("%d leases for %d tries", n, f.txns)
			}
		})
	})
}

// Two processes choose the last slot. The one whose request arrives second is rejected.
func TestQueueBoundLastSlot(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		o := recipes.QueueOptions{Bound: 1}
		slow, f := w.process(recipes.Options{})
		fast, _ := w.process(recipes.Options{})
		f.set(func(f *faults) { f.hang = func(int) bool { return true } })
		refused := make(chan error, 1)
		go func() {
			_, err := recipes.NewQueue[int](slow, "a", o).Enqueue(w.ctx, 1)
			refused <- err
		}()
		time.Sleep(100 * time.Millisecond) // its request is in flight
		q := recipes.NewQueue[int](fast, "a", o)
		must(q.Enqueue(w.ctx, 2))
		f.heal()
		if err := <-refused; !errors.Is(err, recipes.ErrFull) || must(q.Len(w.ctx)) != 1 {
			t.Errorf("the second enqueue returned %v, and the queue has %d items", err, must(q.Len(w.ctx)))
		}
	})
}

package recipes_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/recipes"
)

// When Consume returns, started items are settled, and prefetched ones are released without counting an attempt.
func TestQueueStop(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		a, _ := w.process(recipes.Options{})
		b, _ := w.process(recipes.Options{})
		qa, qb := recipes.NewQueue[int](a, "a"), recipes.NewQueue[int](b, "a")
		must(qa.EnqueueAll(w.ctx, make([]int, 300)))
		ctx, cancel := context.WithCancel(w.ctx)
		n := 0
		err := qa.Consume(ctx, 1, func(ctx context.Context, d *recipes.Delivery[int]) error {
			n++
			if n == 150 {
				cancel()
			}
			return nil
		})
		if !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		if i := must(qb.Info(w.ctx)); i.Taken != 0 || i.Ready != 300-n || len(i.Consumers) != 0 {
			t.Errorf("%d were handled, and then: %+v", n, i)
		}
		for _, d := range collect(w, qb, 300-n) {
			if d.Attempt != 1 {
				t.Fatalf("attempt %d of an item that was never started", d.Attempt)
			}
		}
	})
}

// Close waits for handlers, and what they return still counts.
func TestQueueClose(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		must(q.EnqueueAll(w.ctx, []int{0, 1}))
		begun, ended := make(chan struct{}), make(chan error)
		go func() {
			ended <- q.Consume(w.ctx, 1, func(ctx context.Context, d *recipes.Delivery[int]) error {
				close(begun)
				<-ctx.Done()
				time.Sleep(5 * time.Second)
				return nil
			})
		}()
		<-begun
		began := time.Now()
		if err := c.Close(w.ctx); err != nil {
			t.Error(err)
		}
		if d := time.Since(began); d < 5*time.Second {
			t.Errorf("Close did not wait: %v", d)
		}
		if err := <-ended; !errors.Is(err, recipes.ErrClosed) {
			t.Error(err)
		}
		o, _ := w.process(recipes.Options{})
		if got := collect(w, recipes.NewQueue[int](o, "a"), 1); got[0].Value != 1 || got[0].Attempt != 1 {
			t.Errorf("left: %+v", got[0].Item)
		}
		if _, err := q.Enqueue(w.ctx, 0); !errors.Is(err, recipes.ErrClosed) {
			t.Error(err)
		}
	})
}

// Close counts no attempt for prefetched items. With MaxAttempts of 1 they would become dead letters without being
// handled.
func TestQueueCloseReleasesPrefetched(t *testing.T) {
	testenv.Long(t)
	inVirtualTime(t, func(t *testing.T, w *world) {
		for round := range 10 {
			name := strconv.Itoa(round)
			c, _ := w.process(recipes.Options{})
			q, left := recipes.NewQueue[int](c, name), recipes.NewQueue[int](w.any, name)
			must(q.EnqueueAll(w.ctx, make([]int, 300)))
			var handled atomic.Int32
			enough, ended := make(chan struct{}), make(chan error)
			go func() {
				ended <- q.Consume(w.ctx, 4, func(context.Context, *recipes.Delivery[int]) error {
					time.Sleep(time.Millisecond) // many are prefetched
					if handled.Add(1) == 100 {
						close(enough)
					}
					return nil
				})
			}()
			<-enough
			if err := c.Close(w.ctx); err != nil {
				t.Error(err)
			}
			<-ended
			for _, d := range collect(w, left, 300-int(handled.Load())) {
				if d.Attempt != 1 {
					t.Fatalf("attempt %d of an item that was never started", d.Attempt)
				}
			}
		}
	})
}

// Close counts no attempt for the items of a Receive that was still reading their payloads.
func TestQueueCloseWhileReceiving(t *testing.T) {
	testenv.Long(t)
	inVirtualTime(t, func(t *testing.T, w *world) {
		for round := range 20 {
			name := strconv.Itoa(round)
			c, _ := w.process(recipes.Options{})
			q, left := recipes.NewQueue[[600]int](c, name), recipes.NewQueue[[600]int](w.any, name)
			must(q.EnqueueAll(w.ctx, make([][600]int, 300)))
			var received sync.Map
			var n atomic.Int32
			var all sync.WaitGroup
			enough := make(chan struct{})
			for range 4 {
				all.Go(func() {
					for {
						ds, err := q.Receive(w.ctx, 10)
						if err != nil {
							return
						}
						for _, d := range ds {
							received.Store(d.ID, nil)
							if n.Add(1) == 100 {
								close(enough)
							}
						}
						for _, d := range ds {
							d.Settle(nil)
						}
					}
				})
			}
			<-enough
			if err := c.Close(w.ctx); err != nil {
				t.Error(err)
			}
			all.Wait()
			for _, it := range must(left.Peek(w.ctx, 300)) {
				if _, ok := received.Load(it.ID); !ok && it.Attempt != 0 {
					t.Fatalf("round %d: %d attempts of an item that nobody had received", round, it.Attempt)
				}
			}
		}
	})
}

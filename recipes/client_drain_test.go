package recipes_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

// At shutdown no handler begins, and the running ones have Options.Drain to finish. The client works
// meanwhile, and their results count.
func TestDrain(t *testing.T) {
	const drain = 20 * time.Second
	for name, c := range map[string]struct {
		closes bool
		needs  time.Duration
	}{
		"ctx ends": {needs: 15 * time.Second}, "closes": {closes: true, needs: 15 * time.Second},
		"ctx ends, too slow": {needs: time.Hour}, "closes, too slow": {closes: true, needs: time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w *world) {
				p, _ := w.process(recipes.Options{Drain: drain})
				ctx, cancel := context.WithCancel(w.ctx)
				defer cancel()
				q, topic := recipes.NewQueue[int](p, "a"), recipes.NewTopic[int](p, "a")
				for i := range 2 {
					must(q.Enqueue(ctx, i))
					must(topic.Publish(ctx, i))
				}
				var begun, finished atomic.Int32
				stopped := make(chan struct{})
				work := func(ctx context.Context) error {
					begun.Add(1)
					<-stopped
					select {
					case <-ctx.Done():
						return ctx.Err()
					case <-time.After(c.needs):
					}
					_, err := recipes.NewQueue[int](p, "results").Enqueue(ctx, 1)
					if err == nil {
						finished.Add(1)
					}
					return err
				}
				ended := make(chan error, 3)
				var all sync.WaitGroup
				all.Go(func() {
					ended <- q.Consume(ctx, 1, func(ctx context.Context, _ *recipes.Delivery[int]) error { return work(ctx) })
				})
				all.Go(func() {
					ended <- topic.Subscribe(ctx, "s", func(ctx context.Context, _ *recipes.Message[int]) error { return work(ctx) })
				})
				all.Go(func() {
					ended <- schedule.Run(ctx, p, "a", schedule.Every(time.Second), func(ctx context.Context, _ *schedule.Job) error { return work(ctx) })
				})
				time.Sleep(3 * time.Second)
				began, why := time.Now(), context.Canceled
				close(stopped)
				if !c.closes {
					cancel()
				} else {
					why = recipes.ErrClosed
					if p.Close(w.ctx) != nil {
						t.Error("Close has failed")
					}
				}
				all.Wait()
				for range 3 {
					if err := <-ended; !errors.Is(err, why) {
						t.Errorf("a call has returned %v", err)
					}
				}
				done := 0
				if c.needs < drain {
					done = 1
				}
				if took := time.Since(began); (took-min(c.needs, drain)).Abs() > 2*time.Second || begun.Load() != 3 || int(finished.Load()) != 3*done {
					t.Errorf("after %v, %d handlers have begun, and %d have finished", took, begun.Load(), finished.Load())
				}
				left := must(recipes.NewQueue[int](w.any, "a").Peek(w.ctx, 2))
				if len(left) != 2-done || left[0].Attempt != 0 {
					t.Errorf("the queue has %+v", left)
				}
				if s := must(recipes.NewTopic[int](w.any, "a").Info(w.ctx)).Subscribers[0]; s.Behind != 2-done {
					t.Errorf("the subscriber is %+v", s)
				}
			})
		})
	}
}

// No Drain keeps a handler running beyond its lease.
func TestDrainEndsWithTheLease(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		p, f := w.process(recipes.Options{Drain: 10 * time.Minute})
		q, topic := recipes.NewQueue[int](p, "a"), recipes.NewTopic[int](p, "a")
		must(q.Enqueue(w.ctx, 1))
		must(topic.Publish(w.ctx, 1))
		ctx, cancel := context.WithCancel(w.ctx)
		work := func(ctx context.Context, deadline func() time.Time) error {
			<-ctx.Done()
			if time.Since(deadline()) > 0 || !errors.Is(context.Cause(ctx), recipes.ErrLost) {
				t.Errorf("%v after the deadline: %v", time.Since(deadline()), context.Cause(ctx))
			}
			return ctx.Err()
		}
		var all sync.WaitGroup
		defer all.Wait()
		all.Go(func() {
			q.Consume(ctx, 1, func(ctx context.Context, d *recipes.Delivery[int]) error { return work(ctx, d.Deadline) })
		})
		all.Go(func() {
			topic.Subscribe(ctx, "s", func(ctx context.Context, m *recipes.Message[int]) error { return work(ctx, m.Deadline) })
		})
		time.Sleep(time.Second)
		cancel()
		f.set(func(f *faults) { f.cut = true })
	})
}

// The last machine that is switched off has no majority, and must not wait for one.
func TestDeregisterWithoutMajority(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		p, f := w.process(recipes.Options{})
		r := must(p.Register(w.ctx, recipes.Instance{Service: "a", Addr: recipes.NoAddr}))
		f.set(func(f *faults) { f.cut = true })
		began := time.Now()
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		if err := r.Close(ctx); !errors.Is(err, recipes.ErrUnknownOutcome) || !errors.Is(err, recipes.ErrNoQuorum) || time.Since(began) > 8*time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		f.heal()
		time.Sleep(2 * time.Second)
		if left := must(w.any.Services(w.ctx)); len(left) != 0 {
			t.Errorf("the deregistration did not continue in the background: %+v", left)
		}
	})
}

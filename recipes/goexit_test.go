package recipes_test

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// A handler that exits its goroutine, as t.FailNow does, has failed, and the queue continues.
func TestQueueHandlerEndsItsGoroutine(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a", recipes.QueueOptions{MaxAttempts: 2})
		must(q.EnqueueAll(w.ctx, []int{0, 1, 2}))
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		done := 0
		q.Consume(ctx, 1, func(_ context.Context, d *recipes.Delivery[int]) error {
			if d.Value == 0 {
				runtime.Goexit()
			}
			done++
			return nil
		})
		if dead := must(q.DeadLetters(w.ctx, 9)); done != 2 || len(dead) != 1 || dead[0].Attempt != 2 || dead[0].Why == "" {
			t.Errorf("%d of 2 others were handled; dead letters: %+v", done, dead)
		}
	})
}

// A probe that exits its goroutine, as t.FailNow does, has failed; the next one is made, and Close does not wait for a
// response that never comes.
func TestCheckEndsItsGoroutine(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		var ends atomic.Bool
		ends.Store(true)
		r := must(c.Register(w.ctx, mail("a"), recipes.RegisterOptions{Check: &recipes.Check{Probe: func(context.Context) error {
			if ends.Load() {
				runtime.Goexit()
			}
			return nil
		}}}))
		time.Sleep(time.Second)
		ends.Store(false)
		time.Sleep(3 * time.Second)
		if r.Instance().NotServing {
			t.Error("a healthy instance is not serving")
		}
		ends.Store(true)
		time.Sleep(3 * time.Second)
		check(t, c.Close(w.ctx))
	})
}

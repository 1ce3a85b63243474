package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

func TestRetryPrefersAnotherConsumer(t *testing.T) {
	for name, work := range map[string]time.Duration{"idle": 0, "busy": 300 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w *world) {
				o := recipes.QueueOptions{MaxAttempts: 2, Backoff: 3 * time.Second}
				var failed atomic.Int64
				broken, _ := w.process(recipes.Options{})
				go recipes.NewQueue[int](broken, "a", o).Consume(w.ctx, 1, func(context.Context, *recipes.Delivery[int]) error {
					failed.Add(1)
					return errors.New("no mount")
				})
				q := recipes.NewQueue[int](w.any, "a", o)
				next := map[string]int{}
				go q.Consume(w.ctx, 1, func(_ context.Context, d *recipes.Delivery[int]) error {
					if d.Value != next[d.Key] {
						t.Errorf("key %s: item %d is out of order", d.Key, d.Value)
					}
					next[d.Key]++
					time.Sleep(work)
					return nil
				})
				time.Sleep(time.Second)
				for key := range 30 {
					must(q.EnqueueAll(w.ctx, []int{0, 1}, recipes.ItemOptions{Key: fmt.Sprint(key)}))
					time.Sleep(2 * work)
				}
				time.Sleep(15 * time.Second)
				if i := must(q.Info(w.ctx)); i.Dead > 0 || failed.Load() == 0 || must(q.Len(w.ctx)) > 0 {
					t.Errorf("after %d failures: %+v", failed.Load(), i)
				}
			})
		})
	}
}

// Items that poll with RetryAfter leave isolation, and do not starve those that are still isolated.
func TestIsolationIsLifted(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[int](w.any, "a")
		must(q.EnqueueAll(w.ctx, make([]int, 8)))
		for range 2 {
			c, _ := w.process(recipes.Options{})
			must(recipes.NewQueue[int](c, "a").Receive(w.ctx, 8))
			c.Close(w.ctx)
		}
		if i := must(q.Info(w.ctx)); i.Isolated != 8 {
			t.Errorf("after two deaths: %+v", i)
		}
		go q.Consume(w.ctx, 8, func(context.Context, *recipes.Delivery[int]) error {
			time.Sleep(time.Second)
			return recipes.RetryAfter(0)
		})
		time.Sleep(12500 * time.Millisecond)
		if i := must(q.Info(w.ctx)); i.Isolated != 0 || i.Taken != 8 {
			t.Errorf("%d items are isolated, and %d run", i.Isolated, i.Taken)
		}
	})
}

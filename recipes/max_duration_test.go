package recipes_test

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// The largest duration means forever, and does not overflow.
func TestMaxDurationDoesNotOverflow(t *testing.T) {
	const forever = math.MaxInt64
	lasts := func(o recipes.LockOptions) func(*testing.T, *world, *recipes.Client) {
		return func(t *testing.T, w *world, c *recipes.Client) {
			ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
			defer cancel()
			h, err := c.Mutex("a", o).Lock(ctx)
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
			if !h.Valid() || len(w.keys("a")) != 1 {
				t.Errorf("valid: %v, wait queue: %v", h.Valid(), w.keys("a"))
			}
		}
	}
	waits := func(q *recipes.Queue[int], o recipes.ItemOptions) func(*testing.T, *world) {
		return func(t *testing.T, w *world) {
			must(q.Enqueue(w.ctx, 1, o))
			ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
			defer cancel()
			if ds, err := q.Receive(ctx, 1); err == nil {
				t.Errorf("delivered %d", ds[0].Value)
			}
		}
	}
	for name, f := range map[string]func(*testing.T, *world, *recipes.Client){
		"TTL":   lasts(recipes.LockOptions{TTL: forever}),
		"delay": lasts(recipes.LockOptions{Delay: forever}),
		"both":  lasts(recipes.LockOptions{TTL: forever / 2, Delay: forever * 2 / 3}),
		"delayed item": func(t *testing.T, w *world, c *recipes.Client) {
			waits(recipes.NewQueue[int](c, "a"), recipes.ItemOptions{Delay: forever})(t, w)
		},
		"condition": func(t *testing.T, w *world, c *recipes.Client) {
			waits(recipes.NewConditionQueue[int](c, "a", recipes.Condition{After: forever}).Queue, recipes.ItemOptions{})(t, w)
		},
		"window": func(t *testing.T, w *world, c *recipes.Client) {
			q := recipes.NewQueue[int](c, "a", recipes.QueueOptions{Window: forever})
			must(q.Enqueue(w.ctx, 1, recipes.ItemOptions{ID: "x"}))
			time.Sleep(time.Minute)
			if r := must(q.Enqueue(w.ctx, 1, recipes.ItemOptions{ID: "x"})); !r.Duplicate {
				t.Error("an ID was forgotten")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w *world) {
				c, _ := w.process(recipes.Options{})
				time.Sleep(time.Second) // the client's own time is not 0
				f(t, w, c)
			})
		})
	}
}

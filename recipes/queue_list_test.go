package recipes_test

import (
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// A listing agrees with Info for queues of all sizes, and needs no request for each small one.
func TestListManyQueues(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		sizes := map[int]int{10: 150, 20: 2100}
		for i := range 60 {
			q := recipes.NewQueue[int](w.any, fmt.Sprint("q", i))
			first := must(q.EnqueueAll(w.ctx, make([]int, max(sizes[i], 1))))[0]
			if i < 2 {
				wantError(t, must(q.Receive(w.ctx, 1))[0].Settle(recipes.Reject("no")), nil)
			}
			if i%2 == 1 {
				must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{After: []string{first.Ref}}))
			}
		}
		c, f := w.process(recipes.Options{})
		all := must(c.Queues(w.ctx))
		f.set(func(f *faults) {
			if len(all) != 60 || f.txns > 10 {
				t.Errorf("%d queues in %d transactions", len(all), f.txns)
			}
		})
		for _, got := range all {
			want := must(recipes.NewQueue[int](c, got.Name).Info(w.ctx))
			if !reflect.DeepEqual(got, want) {
				t.Errorf("listed %+v, want %+v", got, want)
			}
		}
	})
}

// MaxDead finds the dependent items of a long queue in the cache, unless that is stale.
func TestMaxDeadOfLongQueue(t *testing.T) {
	for _, lag := range []time.Duration{0, 2 * time.Second} {
		inVirtualTime(t, func(t *testing.T, w *world) {
			q := recipes.NewQueue[int](w.any, "a")
			items := must(q.EnqueueAll(w.ctx, make([]int, 1100)))
			c, f := w.process(recipes.Options{})
			f.set(func(f *faults) {
				f.lag = lag
				f.failing = func(key string) bool { return lag == 0 && key == queueKeys+"a/q/i/" }
			})
			taken := must(recipes.NewQueue[int](c, "a", recipes.QueueOptions{MaxDead: 1}).Receive(w.ctx, 3))
			must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{After: []string{items[0].Ref}}))
			for _, d := range taken {
				wantError(t, d.Settle(recipes.Reject("no")), nil)
			}
			time.Sleep(5 * time.Second)
			for i, want := range []recipes.JobState{recipes.JobDead, recipes.JobNotFound, recipes.JobDead} {
				w.wantState(q, items[i].Ref, want)
			}
		})
	}
}

package recipes_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/quorate/quorate/recipes"
)

// A former leader enqueues nothing, whatever the shape of its write.
func TestEnqueueGuard(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		p, f := w.process(recipes.Options{})
		for shape := range 8 {
			q := recipes.NewQueue[int](p, fmt.Sprint(shape), recipes.QueueOptions{Bound: shape & 1 * 10})
			vs := make([]int, 1+shape>>1&1)
			l := must(p.Election("e").Campaign(w.ctx, "p"))
			o := func(id string) recipes.ItemOptions {
				return recipes.ItemOptions{Guard: l, ID: id[:shape>>2]}
			}
			must(q.EnqueueAll(w.ctx, vs, o("a")))
			if shape>>2 == 1 && !must(q.EnqueueAll(w.ctx, vs, o("a")))[0].Duplicate {
				t.Errorf("shape %d: a repeat is no duplicate", shape)
			}
			must(w.any.Etcd().Delete(w.ctx, l.Key()))
			rs, err := q.EnqueueAll(w.ctx, vs, o("b"))
			if n := must(q.Len(w.ctx)); !errors.Is(err, recipes.ErrLost) || errors.Is(err, recipes.ErrUnknownOutcome) || len(rs) > 0 || n != len(vs) {
				t.Errorf("shape %d: %d items; %v, %v", shape, n, rs, err)
			}
		}

		// The largest write fits into a transaction.
		q, l := recipes.NewQueue[[]byte](p, "large", recipes.QueueOptions{Bound: 1000}), must(p.Election("e").Campaign(w.ctx, "p"))
		large := make([][]byte, 150)
		for i := range large {
			large[i] = make([]byte, 2000)
		}
		must(q.EnqueueAll(w.ctx, large, recipes.ItemOptions{Guard: l, ID: "all"}))

		// The first attempt is applied, and then its response and the leadership are lost. ErrLost alone would be
		// misleading.
		lose := func(int) bool {
			f.lostReply = nil
			must(w.any.Etcd().Delete(w.ctx, l.Key()))
			return true
		}
		f.set(func(f *faults) { f.lostReply = lose })
		if _, err := recipes.NewQueue[int](p, "doubt").Enqueue(w.ctx, 1, recipes.ItemOptions{Guard: l, ID: "a"}); !errors.Is(err, recipes.ErrUnknownOutcome) {
			t.Errorf("after a lost response: %v", err)
		}
	})
}

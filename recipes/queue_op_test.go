package recipes_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/recipes"
)

// Items move from one queue to another together with an ack, in the order of the calls.
func TestQueueOp(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		from, to := recipes.NewQueue[int](c, "from"), recipes.NewQueue[string](c, "to")
		want := []string{"small", strings.Repeat("large", 1000), "last"}
		must(from.Enqueue(w.ctx, 1))
		for _, result := range []error{recipes.RetryAfter(0), nil} {
			if n := must(to.Len(w.ctx)); n != 0 {
				t.Fatalf("%d items before the ack", n)
			}
			d := must(from.Receive(w.ctx, 1))[0]
			for _, v := range want {
				d.OnAck(must(to.Op(v)))
			}
			must(0, d.Settle(result))
		}
		if got := valuesOf(collect(w, to, 3)); !slices.Equal(got, want) {
			t.Errorf("got %.20q", got)
		}

		op := must(to.Op("once"))
		must(w.m.Client().Do(w.ctx, op))
		d := must(to.Receive(w.ctx, 1))[0]
		must(w.m.Client().Do(w.ctx, op))
		if err := d.Settle(nil); err != nil || must(to.Len(w.ctx)) != 0 {
			t.Errorf("a second commit took the item from its consumer: %v", err)
		}

		if _, err := recipes.NewQueue[int](c, "b", recipes.QueueOptions{Bound: 1}).Op(1); !errors.Is(err, recipes.ErrOption) {
			t.Errorf("with a bound: %v", err)
		}
		if _, err := recipes.NewQueue[int](c, "").Op(1); !errors.Is(err, recipes.ErrName) {
			t.Errorf("without a name: %v", err)
		}
	})
}

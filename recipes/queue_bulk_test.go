package recipes_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/recipes"
)

// A bulk enqueue needs few writes, and keeps its order.
func TestBulkEnqueue(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q, values := recipes.NewQueue[int](w.any, "a"), make([]int, 1234)
		for i := range values {
			values[i] = i
		}
		held := must(w.any.Mutex("guard").Lock(w.ctx))
		before := revisionOf(w)
		receipts := must(q.EnqueueAll(w.ctx, values, recipes.ItemOptions{Guard: held}))
		if writes := revisionOf(w) - before; len(receipts) != len(values) || writes > 3 {
			t.Errorf("%d receipts after %d writes", len(receipts), writes)
		}
		items := must(q.Peek(w.ctx, 2*len(values)))
		sameRef := func(it recipes.Item[int], r recipes.Receipt) bool { return it.ID == r.Ref }
		if !slices.Equal(itemValues(items), values) || !slices.EqualFunc(items, receipts, sameRef) {
			t.Error("the items are not those of the call, in its order")
		}
		check(t, held.Release(w.ctx))
		if receipts, err := q.EnqueueAll(w.ctx, values, recipes.ItemOptions{Guard: held}); !errors.Is(err, recipes.ErrLost) || len(receipts) > 0 {
			t.Errorf("without the guard: %d receipts, %v", len(receipts), err)
		}
	})
}

// Names and keys that grow when they are escaped do not make a write too large.
func TestBulkEnqueueOfLongNames(t *testing.T) {
	testenv.Long(t)
	inVirtualTime(t, func(t *testing.T, w *world) {
		long := strings.Repeat("\x01", 255)
		q := recipes.NewQueue[string](w.any, long)
		for _, c := range []struct {
			size int
			o    recipes.ItemOptions
		}{{0, recipes.ItemOptions{Key: long}}, {1100, recipes.ItemOptions{Key: long}}, {0, recipes.ItemOptions{Key: long, ID: long}}} {
			values := slices.Repeat([]string{strings.Repeat("x", c.size)}, 500)
			if receipts, err := q.EnqueueAll(w.ctx, values, c.o); err != nil || len(receipts) != len(values) {
				t.Errorf("values of %d bytes: %d receipts, %v", c.size, len(receipts), err)
			}
		}
	})
}

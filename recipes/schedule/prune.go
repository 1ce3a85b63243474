package schedule

import (
	"context"
	"errors"
	"slices"

	"github.com/quorate/quorate/recipes"
)

const maxPruned = 1000 // items that one call of prune inspects

// prune removes the waiting due times but the newest, while the schedule is paused or a run is under way. At other
// times a process is about to take the oldest, and a slow process would lose each of them to prune.
func (r *runner) prune(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	q := r.queue(recipes.QueueOptions{})
	waiting, err := peekTasks(ctx, q, maxPruned)
	waiting = slices.DeleteFunc(waiting, func(it recipes.Item[task]) bool { return it.Value.Triggered })
	if len(waiting) < 2 {
		return err
	}
	info, err := q.Info(ctx)
	if heldBack := info.Paused || info.Taken > 0; !heldBack {
		return err
	}
	slices.SortFunc(waiting, func(a, b recipes.Item[task]) int { return a.Value.Slot.Compare(b.Value.Slot) })
	newest := waiting[len(waiting)-1]
	for _, it := range waiting {
		if it.ID == newest.ID { // two items share an ID if a clock was stepped back by days
			continue
		}
		if err := q.Remove(ctx, it.ID); err != nil && !errors.Is(err, recipes.ErrNoItem) {
			return err
		}
	}
	return nil
}

// peekTasks is Peek for the runner, which a foreign item must not stop. Such an item has no due time.
func peekTasks(ctx context.Context, q *recipes.Queue[task], n int) ([]recipes.Item[task], error) {
	items, err := q.Peek(ctx, n)
	if errors.Is(err, recipes.ErrValue) {
		err = nil
	}
	return items, err
}

package schedule

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wiring"
	"github.com/quorate/quorate/recipes"
)

func (r *runner) isLate(due time.Time) bool { return r.opt.Late > 0 && r.now().Sub(due) > r.opt.Late }

// recordLate lets the ack of a due time that Options.Late skips move the cursor, and record the gap. An error returns the
// item to the queue.
func (r *runner) recordLate(ctx context.Context, d *recipes.Delivery[task]) error {
	due := d.Value.Slot
	lastDue, err := r.awaitLastDue(ctx)
	if err != nil || !due.After(lastDue) { // a later due time has taken its place
		return err
	}
	last, err := r.readLastRun(ctx)
	if err != nil {
		return err
	}
	d.OnAck(r.advanceCursor(due))
	if !last.Triggered && last.Slot.Equal(due) {
		return nil // it has begun once, and so shows as abandoned
	}
	now := r.now()
	isNewGap := last.Skipped.At.Before(due) // else it was overdue already when an earlier one was skipped
	last.Version = 1
	last.Skipped = failure{At: now, Error: fmt.Sprintf("skipped: the run of %s could begin only %v late, and the limit is %v",
		due.Format(time.RFC3339), now.Sub(due).Round(time.Second), r.opt.Late)}
	d.OnAck(clientv3.OpPut(lastKey(r.name), encode(last)))
	if isNewGap {
		wiring.Of(r.c).Warn(recipes.Event{Type: "run_skipped", Name: r.name, Text: last.Skipped.Error})
	}
	return nil
}

package schedule

import (
	"context"
	"errors"
	"fmt"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes"
)

// ErrRunning: processes still run the schedule that is to be removed.
// Why: each of them would recreate it at its next due time.
// Do: stop these processes, or have them run it under another name, and then remove it.
var ErrRunning = errors.New("schedule still run")

// Remove forgets a schedule that no process runs any more, for example after it was renamed. It
// deletes its times, its last run, and the queue schedule/<name> with all items. The error wraps
// ErrRunning if a process runs it, and ErrNotFound if there is none of that name. A dead process
// counts as running it until its lease has expired.
func Remove(ctx context.Context, src recipes.Source, name string) error {
	r := &runner{c: src.Recipes(), name: name}
	if err := r.remove(ctx); err != nil {
		return fmt.Errorf("remove schedule %q: %w", name, err)
	}
	return nil
}

func (r *runner) remove(ctx context.Context) error {
	prefix := strings.TrimSuffix(dueKey(r.name), "due")
	got, err := getWithRetry(ctx, r.c, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return err
	}
	if got.Count == 0 {
		return ErrNotFound
	}
	q := r.queue(recipes.QueueOptions{})
	info, err := q.Info(ctx)
	if err != nil {
		return err
	}
	if len(info.Consumers) > 0 {
		var owners []string
		for _, c := range info.Consumers[:min(len(info.Consumers), 5)] {
			owners = append(owners, c.Owner)
		}
		return fmt.Errorf("%w by %d processes: %s", ErrRunning, len(info.Consumers), strings.Join(owners, ", "))
	}
	if err := q.Delete(ctx); err != nil {
		return err
	}
	_, err = r.c.Etcd().Delete(ctx, prefix, clientv3.WithPrefix()) // last, so that an interrupted removal can be retried
	return err
}

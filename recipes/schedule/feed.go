package schedule

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes"
)

const (
	wakeEvery      = 10 * time.Second // clocks are set and machines sleep: look again
	requestTimeout = 5 * time.Second  // of one request
	disagree       = 24 * time.Hour   // by how much clocks may differ without causing a second run
	mostDead       = 100              // dead letters that are kept
	firstPause     = 20 * time.Millisecond
)

// feed puts each due time into the queue when it has come, until ctx ends or there are no more. It reports whether the
// due times have run out. All processes do the same: the due time is the item's ID, so the queue has it once.
func (r *runner) feed(ctx context.Context) (over bool) {
	seen := r.begin(ctx)
	pause := firstPause
	for ctx.Err() == nil {
		now := r.now()
		if now.Before(seen) {
			seen = now // the clock was set back; the queue knows what was run
		}
		next := r.next(seen)
		if next.IsZero() {
			return true
		}
		if now.Before(next) {
			r.agreed(ctx, now, time.Time{}) // others may wait for a second clock
			sleep(ctx, min(next.Sub(r.now()), wakeEvery))
			pause = firstPause
			continue
		}
		due := r.newest(seen, now)
		if ok, err := r.agreed(ctx, now, due); ok && err == nil && r.enqueue(ctx, due) {
			if err := r.prune(ctx); err != nil {
				r.opt.Logger.Debug("older due times stay in the queue until the next one", "schedule", r.name, "error", err)
			}
			seen, pause = due, firstPause
			continue
		}
		sleep(ctx, pause)
		pause = min(pause*5/4, wakeEvery) // so a run is late by a quarter more than the second clock
	}
	return false
}

// newest returns the last due time after seen, up to now. It looks close to now first, since there may be many.
func (r *runner) newest(seen, now time.Time) (due time.Time) {
	for back := time.Second; ; back *= 4 {
		from := now.Add(-back)
		last := !from.After(seen) || back > 1e6*time.Hour
		if last {
			from = seen
		}
		for t := r.next(from); !t.IsZero() && !t.After(now); t = r.next(t) {
			due = t
		}
		if last || !due.IsZero() {
			return due
		}
	}
}

// enqueue reports whether the due time is in the queue, or was. Its ID is remembered until the next due time and a day
// more, so a clock that is less than a day late starts no second run.
func (r *runner) enqueue(ctx context.Context, due time.Time) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	gap := time.Duration(0)
	if next := r.next(due); !next.IsZero() {
		gap = next.Sub(due)
	}
	window := (gap + disagree).Truncate(time.Hour) + time.Hour // few different ones, since each has a lease
	_, err := r.queue(recipes.QueueOptions{Window: window}).Enqueue(ctx, task{Slot: due}, recipes.ItemOptions{ID: due.Format(time.RFC3339Nano)})
	return err == nil
}

// begin returns the time after which runs are due: the due time of the last run, or now if the schedule is new or its
// times were changed.
func (r *runner) begin(ctx context.Context) time.Time {
	for ; ctx.Err() == nil; sleep(ctx, time.Second) {
		if seen, err := r.tryBegin(ctx); err == nil {
			return seen
		}
	}
	return r.now()
}

var errMeanwhile = errors.New("another process has changed it")

func (r *runner) tryBegin(ctx context.Context) (seen time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := r.dropOld(ctx); err != nil {
		return seen, err
	}
	got, err := r.c.Etcd().Get(ctx, dueKey(r.name))
	if err != nil {
		return seen, err
	}
	var was dueAfter
	var mod int64
	if len(got.Kvs) > 0 {
		mod = got.Kvs[0].ModRevision
		if json.Unmarshal(got.Kvs[0].Value, &was) == nil && r.next(was.After).Equal(was.Next) {
			return was.After, nil
		}
	}
	now := r.now()
	is := dueAfter{Version: 1, After: now, Next: r.next(now)}
	t, err := r.c.Etcd().Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(dueKey(r.name)), "=", mod)).
		Then(clientv3.OpPut(dueKey(r.name), encode(is))).Commit()
	if err == nil && !t.Succeeded {
		err = errMeanwhile
	}
	return now, err
}

// dropOld deletes the oldest dead letters: runs in which processes died.
func (r *runner) dropOld(ctx context.Context) error {
	q := r.queue(recipes.QueueOptions{})
	dead, err := q.DeadLetters(ctx, 2*mostDead)
	if err != nil {
		return err
	}
	for _, d := range dead[min(len(dead), mostDead):] {
		if err := q.Drop(ctx, d.ID); err != nil && !errors.Is(err, recipes.ErrNoItem) {
			return err
		}
	}
	return nil
}

// drained waits until the queue is empty.
func (r *runner) drained(ctx context.Context) bool {
	for ; ctx.Err() == nil; sleep(ctx, time.Second) {
		tctx, cancel := context.WithTimeout(ctx, requestTimeout)
		n, err := r.queue(recipes.QueueOptions{}).Len(tctx)
		cancel()
		if err == nil && n == 0 {
			return true
		}
	}
	return false
}

func sleep(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}

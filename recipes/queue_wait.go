package recipes

import (
	"context"
	"fmt"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/backlog"
	"github.com/quorate/quorate/recipes/internal/session"
)

// Wait blocks until the job with that Receipt.Ref has finished, and returns its final state and result. It works from
// any process and across failovers, and writes nothing.
//
// The error is nil only if the job is known to be done, which requires ItemOptions.Retain. It wraps ErrDead for a dead
// letter, ErrCancelled for a cancelled job, and ErrNoItem if the job is gone and its outcome is unknown. The job is not
// affected when ctx is cancelled.
func (q *Queue[T]) Wait(ctx context.Context, ref string) (JobInfo, error) {
	j, err := q.q.findJob(ctx, ref)
	if err == nil && j.State.pending() {
		j, err = q.q.awaitJob(ctx, j.Ref)
	}
	if err != nil {
		return JobInfo{}, err
	}
	return j.JobInfo, q.q.jobError(j.JobInfo)
}

func (q *queue) awaitJob(ctx context.Context, ref string) (j jobRecord, err error) {
	open, cancel := wait.MergeCancel(ctx, q.c.engine.Open)
	defer cancel()
	w := q.watchJob(ref)
	defer w.view.Close()
	err = w.view.WaitSynced(open)
	if err == nil {
		err = w.await(open, func(seen jobObservation) (over bool, err error) {
			if !seen.gone && !seen.cancelled {
				return false, nil
			}
			j, err = q.readJob(open, ref)
			if j.State == JobNotFound && seen.cancelled {
				j.State = JobCancelled
			}
			return !j.State.pending(), err
		})
	}
	switch {
	case err == nil:
		return j, nil
	case q.c.engine.Open.Err() != nil:
		return j, session.ClosedError()
	case ctx.Err() != nil && q.c.engine.LostQuorum():
		err = fmt.Errorf("%w: %w", ErrNoQuorum, wait.Cause(ctx))
	}
	return j, fmt.Errorf("wait for %s: %w", q.jobName(ref), err)
}

// A jobWatch watches the key of one item.
type jobWatch struct {
	view *session.View

	mu      sync.Mutex
	seen    jobObservation
	changed wait.Notifier
}

// A jobObservation is what a watch has shown of an item.
type jobObservation struct {
	gone      bool
	cancelled bool  // its last known state was a tombstone
	deletedAt int64 // revision of its deletion; 0 if the watch may have missed its last state
}

// watchJob returns the watch of an item. The caller must call view.Close.
func (q *queue) watchJob(ref string) *jobWatch {
	return session.OpenView(q.c.engine, q.itemKey(ref), func(v *session.View) *jobWatch { return &jobWatch{view: v} })
}

func (w *jobWatch) load() (jobObservation, <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.seen, w.changed.Changed()
}

// await calls check now and after each change, until it returns true or an error.
func (w *jobWatch) await(ctx context.Context, check func(jobObservation) (bool, error)) error {
	for {
		seen, changed := w.load()
		over, err := check(seen)
		if over || err != nil {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return wait.Cause(ctx)
		}
	}
}

func (w *jobWatch) store(seen jobObservation) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.seen = seen
	w.changed.Broadcast()
}

func (w *jobWatch) Reset(kvs []*mvccpb.KeyValue, _ int64) {
	if len(kvs) > 0 {
		w.store(observeItem(kvs[0]))
		return
	}
	seen, _ := w.load()
	w.store(jobObservation{gone: true, cancelled: seen.cancelled})
}

func (w *jobWatch) Invalidate() { w.store(jobObservation{}) }

func (w *jobWatch) Apply(events []*clientv3.Event) {
	seen, _ := w.load()
	for _, e := range events {
		if e.Type == mvccpb.Event_DELETE {
			seen.gone = true
			seen.deletedAt = e.Kv.ModRevision
		} else {
			seen = observeItem(e.Kv)
		}
	}
	w.store(seen)
}

func observeItem(kv *mvccpb.KeyValue) jobObservation {
	s, _, _, _ := backlog.Decode(kv.Value)
	return jobObservation{cancelled: s.Cancelled}
}

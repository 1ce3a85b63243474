package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
)

const (
	jobDuration      = 300 * time.Millisecond // the longest work on a tracked job
	racingDependents = 4                      // enqueued during one cancel, at most
)

// A trackedJob is an item that its producer waits for, and may cancel.
type trackedJob struct {
	Name   string
	Reject bool
}

// effectKey is where OnAck writes the job's name. The jobs of one producer share it.
func (j trackedJob) effectKey() string {
	producer, _, _ := strings.Cut(j.Name, "/")
	return "job-effects/" + producer
}

func (q *queues) produceTracked(ctx context.Context) {
	for ctx.Err() == nil {
		q.trackJob(ctx)
		sleep(ctx, rand.N(q.orderedPace()))
	}
}

// trackJob enqueues a job, sometimes with a dependent one, and waits for it. It cancels every second job, and
// enqueues more dependent ones meanwhile.
func (q *queues) trackJob(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 3*TTL)
	defer cancel()
	o := recipes.ItemOptions{Key: q.Process()}
	if rand.N(4) > 0 {
		o.Retain = time.Minute
	}
	if rand.N(4) == 0 {
		o.Delay = jobDuration / 2
	}
	job, ref := q.submitJob(ctx, o, rand.N(10) == 0, history.Op{})
	if ref == "" {
		return
	}
	dependency := ref
	if !job.Reject && rand.N(3) == 0 {
		_, dependent := q.submitJob(ctx, recipes.ItemOptions{After: []string{ref}}, false, history.Op{Items: []string{job.Name}})
		dependency = cmp.Or(dependent, ref)
	}
	var others sync.WaitGroup
	defer others.Wait()
	finished := make(chan struct{})
	others.Go(func() {
		defer close(finished)
		q.awaitJob(ctx, job, ref)
	})
	if rand.N(2) == 0 {
		sleep(ctx, rand.N(jobDuration))
		cancelled := make(chan struct{})
		defer close(cancelled)
		if !job.Reject {
			others.Go(func() {
				<-finished // Wait returns at the tombstone, just before the search for dependents
				q.submitDuringCancel(ctx, job, dependency, cancelled)
			})
		}
		q.cancelJob(ctx, job, ref)
	}
}

// submitDuringCancel enqueues jobs that wait for dependency, which is the cancelled job or depends on it. It stops at
// the first one that is refused.
func (q *queues) submitDuringCancel(ctx context.Context, job trackedJob, dependency string, cancelled <-chan struct{}) {
	racing := history.Op{Items: []string{job.Name}, Live: true}
	for range racingDependents {
		if _, ref := q.submitJob(ctx, recipes.ItemOptions{After: []string{dependency}}, false, racing); ref == "" {
			return
		}
		select {
		case <-cancelled:
			return
		default:
		}
	}
}

// submitJob enqueues a job, and records that in op.
func (q *queues) submitJob(ctx context.Context, o recipes.ItemOptions, reject bool, op history.Op) (job trackedJob, ref string) {
	job = trackedJob{Name: fmt.Sprint(q.Process(), "/", q.items.Add(1)), Reject: reject}
	op.Kind, op.Item = judge.JobSubmit, job.Name
	op = q.rec.Call(op)
	receipt, err := q.tracked.Enqueue(ctx, job, o)
	op.Result, op.Error = q.outcome(err)
	if op.Result == history.Wrong && op.Live && errors.Is(err, recipes.ErrOption) {
		op.Result = history.No
		op.Name = judge.TooLate
	}
	q.rec.Return(op)
	return job, receipt.Ref
}

func (q *queues) awaitJob(ctx context.Context, job trackedJob, ref string) {
	op := q.rec.Call(history.Op{Kind: judge.JobWait, Item: job.Name})
	info, err := q.tracked.Wait(ctx, ref)
	op.Name = string(info.State)
	if err == nil {
		err = info.DecodeResult(&op.Fence)
	} else if info.State != "" {
		err = nil
	}
	op.Result, op.Error = q.outcome(err)
	q.rec.Return(op)
}

func (q *queues) cancelJob(ctx context.Context, job trackedJob, ref string) {
	op := q.rec.Call(history.Op{Kind: judge.JobCancel, Item: job.Name})
	err := q.tracked.Cancel(ctx, ref)
	op.Result, op.Error = q.outcome(err)
	switch {
	case errors.Is(err, recipes.ErrFinished), errors.Is(err, recipes.ErrDead), errors.Is(err, recipes.ErrNoItem):
		op.Result = history.No
		op.Name = judge.TooLate
	case err == nil:
		read, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		r, err := q.node.Etcd().Get(read, job.effectKey())
		if err == nil {
			op.Fence = r.Header.Revision
			op.Live = len(r.Kvs) > 0 && string(r.Kvs[0].Value) == job.Name
		}
	}
	q.rec.Return(op)
}

// consumeTracked ignores the handler's context, so that it tries to acknowledge cancelled jobs too.
func (q *queues) consumeTracked(ctx context.Context) {
	err := q.tracked.Consume(ctx, handlers, func(_ context.Context, d *recipes.Delivery[trackedJob]) error {
		q.rec.Note(history.Op{Kind: judge.JobStart, Item: d.Value.Name, Fence: d.Fence(), Result: history.OK})
		sleep(ctx, rand.N(jobDuration))
		op := history.Op{Kind: judge.JobSettle, Name: string(recipes.JobDone), Item: d.Value.Name, Fence: d.Fence()}
		verdict := d.SetResult(d.Fence())
		if d.Value.Reject {
			op.Name = string(recipes.JobDead)
			verdict = recipes.Reject("as requested")
		}
		if rand.N(2) == 0 {
			d.OnAck(clientv3.OpPut(d.Value.effectKey(), d.Value.Name))
		}
		op = q.rec.Call(op)
		op.Result, op.Error = q.outcome(d.Settle(verdict))
		q.rec.Return(op)
		return recipes.RetryAfter(time.Second) // counts only if Settle was refused
	})
	if result, text := q.outcome(err); result == history.Wrong {
		q.rec.Note(history.Op{Kind: judge.JobStart, Result: result, Error: text})
	}
}

// awaitTrackedEmpty returns once no interrupted cancellation blocks the queue.
func (q *queues) awaitTrackedEmpty(ctx context.Context) error {
	for {
		n, err := q.tracked.Len(ctx)
		if err != nil || n == 0 {
			return err
		}
		sleep(ctx, jobDuration)
	}
}

package schedule

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
)

// ErrTimeLimit: the cause of a job's context when its run has taken too long.
// Why: Options.TimeLimit has passed; the run has failed, and is not repeated.
// Do: return from the job; raise the limit if the job needs more time.
var ErrTimeLimit = errors.New("the run exceeded its time limit")

const (
	alertFailures = 3                // consecutive failed runs that are a problem
	overrunGrace  = 10 * time.Second // for a job to return after its time limit
)

// alertOnFailures shows a problem while the last runs have failed, on whichever process. It returns when ctx is done.
func (r *runner) alertOnFailures(ctx context.Context) {
	alert := r.c.Alert()
	defer alert.Set()
	keys := r.c.Keys(root + url.PathEscape(r.name) + "/")
	for range keys.Watch(ctx) {
		value, _ := keys.Get(lastKey(r.name))
		var last lastRun
		if json.Unmarshal(value, &last) != nil || last.Failures < alertFailures {
			alert.Set()
			continue
		}
		alert.Set(problem.Problem{Code: "schedule-failing",
			What: fmt.Sprintf("the last three runs of schedule %q failed", r.name),
			Why:  "its job returned an error, or exceeded its time limit",
			Do:   "fix the job; the next successful run clears this; to see the last error: peer schedule ls"})
	}
}

// readLastRun retries until it has a response, and returns an error only if ctx is done first.
func (r *runner) readLastRun(ctx context.Context) (last lastRun, err error) {
	for ; ctx.Err() == nil; sleep(ctx, time.Second) {
		try, cancel := context.WithTimeout(ctx, requestTimeout)
		got, err := r.c.Etcd().Get(try, lastKey(r.name))
		cancel()
		if err != nil {
			continue
		}
		for _, kv := range got.Kvs {
			json.Unmarshal(kv.Value, &last) // an unreadable record counts as none
		}
		return last, nil
	}
	return last, context.Cause(ctx)
}

// callWithLimit runs the job under Options.TimeLimit, and reports whether it exceeded that.
func (r *runner) callWithLimit(ctx context.Context, job *Job, last lastRun) (exceeded bool, err error) {
	if r.opt.TimeLimit == 0 {
		return false, r.call(ctx, job)
	}
	overrun := fmt.Errorf("%w of %v", ErrTimeLimit, r.opt.TimeLimit)
	var monitor sync.WaitGroup
	defer monitor.Wait()
	running, returned := context.WithCancelCause(ctx)
	limited, cancel := context.WithTimeoutCause(running, r.opt.TimeLimit, overrun)
	defer cancel()
	defer returned(recipes.ErrReleased)
	monitor.Go(func() {
		<-limited.Done()
		if context.Cause(limited) == overrun {
			r.reportOverrun(running, job, last, overrun)
		}
	})
	err = r.call(limited, job)
	if context.Cause(limited) == overrun {
		return true, overrun
	}
	return false, err
}

// reportOverrun records the failure while the job still runs, so that it is not repeated if its process is killed.
func (r *runner) reportOverrun(running context.Context, job *Job, last lastRun, overrun error) {
	last.Ended = r.now()
	last.Error = overrun.Error()
	last.Failures++
	last.Overrun = job.d.ID
	alert := r.c.Alert()
	defer alert.Set()
	for recorded := false; ; {
		if !recorded {
			recorded = r.recordStart(running, job.d, last)
		}
		sleep(running, overrunGrace)
		if running.Err() != nil {
			return
		}
		alert.Set(problem.Problem{Code: "schedule-overrun",
			What: fmt.Sprintf("a run of schedule %q continues past its time limit, and blocks later runs", r.name),
			Why:  "the job in the process " + r.c.Owner() + " ignores its context",
			Do:   "restart that process, and make the job return when its context is cancelled"})
	}
}

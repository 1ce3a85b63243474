package schedule

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wiring"
	"github.com/quorate/quorate/recipes"
)

const (
	alertFailures = 3 // consecutive failed runs that are the problem schedule-failing

	// A run that did not succeed is the problem work-undone, unless one has succeeded within recentSuccess, or the run
	// is older than maxFailureAge.
	recentSuccess = 10 * time.Minute
	maxFailureAge = 7 * 24 * time.Hour
)

// alertOnFailures shows a problem while runs do not succeed, on whichever process. It returns when ctx is done.
func (r *runner) alertOnFailures(ctx context.Context) {
	alert := wiring.Of(r.c).Alert()
	defer alert.Set()
	var monitor sync.WaitGroup
	defer monitor.Wait()
	keys := r.c.Keys(keyPrefix(r.name))
	stop, seen := context.CancelFunc(func() {}), int64(0)
	defer func() { stop() }()
	for range keys.Watch(ctx) {
		record, rev := keys.Get(lastKey(r.name))
		if rev == seen {
			continue
		}
		stop()
		monitor.Wait()
		seen = rev
		switch last := decodeLastRun(record); {
		case last.Failures >= alertFailures:
			alert.Set(problem.Problem{Code: "schedule-failing",
				What: fmt.Sprintf("the last three runs of schedule %q failed", r.name),
				Why:  "its job returned an error, or exceeded its time limit",
				Do:   "fix the job; the next successful run clears this; to see the last error: peer schedule ls"})
		case last.recordedState() == RunRunning || last.recordedState() == RunFailed:
			unchanged, cancel := context.WithCancel(ctx)
			stop = cancel
			monitor.Go(func() { r.monitorRun(unchanged, alert, last, rev) })
		default:
			alert.Set()
		}
	}
}

// monitorRun follows a run that has failed or has not ended, until ctx is done. Its record, written at rev, stays the
// same, but the run may be abandoned, the schedule paused, and the time limits pass.
func (r *runner) monitorRun(ctx context.Context, alert *observe.Alert, last lastRun, rev int64) {
	if last.lastFailure(last.recordedState()) == (failure{}) {
		alert.Set()
		sleep(ctx, wakeInterval) // most runs end sooner, and so cost no reads
	}
	for ctx.Err() == nil {
		round, cancel := context.WithTimeout(ctx, time.Minute)
		for queue, err := range r.queue(recipes.QueueOptions{}).Watch(round) {
			if err != nil {
				break
			}
			if state, err := r.readState(round, last, rev); err == nil {
				r.setUndone(alert, last, state, queue.Paused)
			}
		}
		<-round.Done()
		cancel()
	}
}

// setUndone raises or clears the problem work-undone. Other machines' clocks wrote the times, so they may be ahead.
func (r *runner) setUndone(alert *observe.Alert, last lastRun, state RunState, paused bool) {
	failed, now := last.lastFailure(state), r.now()
	tolerated := now.Sub(last.Succeeded).Abs() < recentSuccess || now.Sub(failed.At).Abs() >= maxFailureAge
	if failed.Error == "" || paused || tolerated {
		alert.Set()
		return
	}
	alert.SetDelayed(problem.Problem{Code: "work-undone",
		What: fmt.Sprintf("the last run of schedule %q did not succeed", r.name),
		Why:  failed.Error,
		Do:   "fix the cause; the next successful run clears this; to start one now: peer schedule trigger " + problem.QuoteArg(r.name)})
}

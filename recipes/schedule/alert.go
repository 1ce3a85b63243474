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

// alertFailures is the number of consecutive failed runs that are the problem schedule-failing.
const alertFailures = 3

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
		last := decodeLastRun(record)
		if state := last.recordedState(); state != RunRunning && last.lastFailure(state) == (failure{}) {
			alert.Set()
			continue
		}
		unchanged, cancel := context.WithCancel(ctx)
		stop = cancel
		monitor.Go(func() { r.monitorRun(unchanged, alert, last, rev) })
	}
}

// monitorRun follows a run that has failed, was skipped or has not ended, until ctx is done. Its record, written at rev,
// stays the same, but the run may be abandoned, the schedule paused, and the time limits pass.
func (r *runner) monitorRun(ctx context.Context, alert *observe.Alert, last lastRun, rev int64) {
	if last.lastFailure(last.recordedState()) == (failure{}) && last.Failures < alertFailures {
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
				r.setProblem(alert, last, state, queue.Paused)
			}
		}
		<-round.Done()
		cancel()
	}
}

// setProblem raises or clears the problems schedule-failing and work-undone. A paused schedule has none, since no run
// could clear them.
func (r *runner) setProblem(alert *observe.Alert, last lastRun, state RunState, paused bool) {
	switch failed := last.lastFailure(state); {
	case paused:
		alert.Set()
	case last.Failures >= alertFailures:
		alert.Set(problem.Problem{Code: "schedule-failing",
			What: fmt.Sprintf("the last three runs of schedule %q failed", r.name),
			Why:  "its job returned an error, or exceeded its time limit",
			Do:   "fix the job; the next successful run clears this; to see the last error: peer schedule ls"})
	case failed.Error == "" || observe.IsLostRunTolerated(r.now(), failed.At, last.lastSuccess()):
		alert.Set()
	default:
		alert.SetDelayed(problem.Problem{Code: "work-undone",
			What: fmt.Sprintf("the last run of schedule %q did not succeed", r.name),
			Why:  failed.Error,
			Do: "fix the cause; the next successful run clears this, and so does pausing or removing the schedule; " +
				"to start a run now: peer schedule trigger " + problem.QuoteArg(r.name)})
	}
}

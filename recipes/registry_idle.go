package recipes

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
)

// An idleDetector raises a problem while an instance keeps its share of the keys, but no call of RunAssigned works on
// them.
type idleDetector struct {
	mu        sync.Mutex
	running   int                // calls of RunAssigned
	stopAlert context.CancelFunc // nil before the first alert
}

// enter records that a call of RunAssigned begins.
func (d *idleDetector) enter() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.running++
	if d.stopAlert != nil {
		d.stopAlert()
	}
}

// leave records that a call of RunAssigned has returned, and has left these keys unfinished.
func (d *idleDetector) leave(r *Registration, unfinished []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.running--
	if d.running > 0 || len(unfinished) == 0 {
		return
	}
	ctx, stop := context.WithCancel(r.ctx)
	d.stopAlert = stop
	r.c.engine.Go(func() { r.alertWhileIdle(ctx, unfinished, time.Now()) })
}

// alertWhileIdle shows a problem while one of the keys has no worker, until ctx is done. If no instance works on any key,
// the program may have stopped on purpose, so then it gives up routineAge after since.
func (r *Registration) alertWhileIdle(ctx context.Context, keys []string, since time.Time) {
	alert := r.c.observer.Alert()
	defer alert.Set()
	slices.Sort(keys)
	for ; ctx.Err() == nil; wait.Sleep(ctx, undonePollInterval) {
		working, err := r.c.Service(r.service).Assignments(ctx)
		if err != nil {
			continue
		}
		if len(working) == 0 && time.Since(since) >= routineAge {
			return
		}
		at := slices.IndexFunc(keys, func(key string) bool { return !r.hasWorker(working, key) })
		if at < 0 || r.Instance().NotServing {
			alert.Set()
			continue
		}
		alert.SetDelayed(problem.Problem{Code: "work-undone",
			What: fmt.Sprintf("some keys of service %q have no worker", r.service),
			Why: fmt.Sprintf("in the process %s RunAssigned has returned, but the instance is still registered, and keeps keys such as %.200q",
				r.c.opt.Owner, keys[at]),
			Do: "restart that process, and make the program close the registration when it stops working"})
	}
}

// hasWorker reports whether the key is among the assignments, which are sorted.
func (r *Registration) hasWorker(working []Assignment, key string) bool {
	listed := strings.TrimPrefix(assignmentLockName(r.service, key), assignmentLockName(r.service, ""))
	_, found := slices.BinarySearchFunc(working, listed, func(a Assignment, key string) int { return strings.Compare(a.Key, key) })
	return found
}

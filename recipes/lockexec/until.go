//go:build unix

package lockexec

import (
	"context"
	"fmt"
	"os/exec"
	"time"
)

// RunUntil runs cmd as Run does, but for a scheduled job or an item of a queue, not for a lock.
// deadline returns until when this process owns the job or item. It is polled, since renewals extend it:
//
//	exit, err := lockexec.RunUntil(ctx, job.Deadline, exec.Command("backup"))
//
// If deadline is nil, nothing is held, and cmd is terminated only when ctx is done. RunUntil then returns as soon as
// cmd has exited, and leaves its background processes running.
//
// If Options.Grace is zero, it is a quarter of the time that is left at the beginning, or 5 s without
// a deadline. With more than a quarter of the lease's TTL, cmd may be terminated needlessly.
func RunUntil(ctx context.Context, deadline func() time.Time, cmd *exec.Cmd, opts ...Options) (exit int, err error) {
	var o Options
	if len(opts) > 0 {
		o = opts[0]
	}
	if err := ctx.Err(); err != nil {
		return -1, fmt.Errorf("run %s: %w", cmd.Path, err)
	}
	o.background = deadline == nil
	if o.background {
		never := time.Now().Add(100 * 365 * 24 * time.Hour)
		deadline = func() time.Time { return never }
		if o.Grace <= 0 {
			o.Grace = pipeWaitDelay
		}
	}
	if o.Grace <= 0 {
		o.Grace = max(time.Until(deadline())/4, time.Millisecond)
	}
	exit, _, err = execute(ctx, deadlineFunc(deadline), cmd, o)
	return exit, err
}

// deadlineFunc is a lease of which only the deadline is known.
type deadlineFunc func() time.Time

func (f deadlineFunc) Deadline() time.Time { return f() }
func (deadlineFunc) Lost() <-chan struct{} { return make(chan struct{}) }
func (deadlineFunc) Err() error            { return nil }

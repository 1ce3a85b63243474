//go:build unix

package lockexec

import (
	"context"
	"fmt"
	"os/exec"
	"time"
)

// RunUntil runs cmd as Run does, but for a scheduled job or an item of a queue, not for a lock.
// deadline returns until when this process has the job or item. It is asked again and again, since
// the time moves on:
//
//	exit, err := lockexec.RunUntil(ctx, job.Deadline, exec.Command("backup"))
//
// If deadline is nil, nothing is held, and only the end of ctx ends cmd. RunUntil returns then as soon
// as cmd has ended, and what cmd left in the background goes on.
//
// If Options.Grace is zero, it is a quarter of the time that is left at the beginning, or 5 s without
// a deadline. With more than a quarter of the lease's TTL, cmd may be ended without need.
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

// deadlineFunc is a hold that is known by its deadline alone.
type deadlineFunc func() time.Time

func (f deadlineFunc) Deadline() time.Time { return f() }
func (deadlineFunc) Lost() <-chan struct{} { return make(chan struct{}) }
func (deadlineFunc) Err() error            { return nil }

package command

import (
	"context"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes/lockexec"
)

// graceful is how much time CMD gets to exit after a TERM. Its lease is renewed during that time.
const graceful = 5 * time.Second

// sameMoment is how long runJob waits for a signal after CMD has failed. A signal that is sent to
// both processes may reach CMD first.
const sameMoment = 300 * time.Millisecond

// A job is one run of CMD, for example for a queue item, a scheduled time or a version of a
// setting. A job has no controlling terminal. So Ctrl-C reaches only this process, which then stops
// the job.
type job struct {
	path     string
	env      []string
	stdin    io.Reader        // nil for none
	deadline func() time.Time // when this process's hold on the work expires; nil for no limit
	ttl      time.Duration    // the lease's TTL, if there is a deadline
}

// runJob runs CMD. The error is nil if CMD exited with 0, and an *exec.ExitError if it failed
// without being stopped. If CMD was stopped because ctx ended, the error is ctx's cause. If CMD was
// stopped because the lease was running out, the error wraps recipes.ErrLost.
func (c *call) runJob(ctx context.Context, j job) error {
	cmd := c.child(j.path)
	cmd.Stdin = j.stdin
	for _, v := range j.env { // names and IDs may have any bytes, but no program starts with a zero byte in its environment
		cmd.Env = append(cmd.Env, strings.ReplaceAll(v, "\x00", "%00"))
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	code, err := lockexec.RunUntil(ctx, j.deadline, cmd, lockexec.Options{Grace: j.ttl / 4, StopGrace: graceful, Unwatched: c.unwatched})
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err != nil && code < 0:
		return execError(c.line.Cmd[0], err)
	case err != nil:
		return err
	case code == 0:
		return nil
	}
	// systemd sends its stop signal to both CMD and this process. If that signal ended CMD, then CMD
	// has not failed.
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(sameMoment):
		return fmt.Errorf("%s: %w", problem.Word(c.line.Cmd[0]), &exec.ExitError{ProcessState: cmd.ProcessState})
	}
}

func (c *call) unwatched(err error) {
	c.note("if this process is killed, the children of CMD will keep running: %v", err)
}

// statusCode returns the exit code that a shell would report for the status s.
func statusCode(s syscall.WaitStatus) int {
	if s.Signaled() {
		return 128 + int(s.Signal())
	}
	return s.ExitStatus()
}

package command

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"syscall"

	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/lockexec"
)

// holding runs cmd under held, which is a lock or a leadership, as lockexec.Run does, until ctx
// ends. Meanwhile all signals except SIGTSTP are passed on to cmd.
func (c *call) holding(ctx context.Context, held *recipes.Held, cmd *exec.Cmd) (int, error) {
	signals := make(chan os.Signal, 16)
	c.signals.take(func(s os.Signal) {
		if s == syscall.SIGTSTP {
			// A suspended holder does not renew its lock, and a suspended CMD would make others wait until a
			// user resumes it.
			c.note("not suspended: the lock is held")
			return
		}
		select {
		case signals <- s:
		default: // 16 signals are already waiting for CMD
		}
	})
	defer c.signals.take(nil)
	takeBack := lendTerminal(cmd, c.note)
	defer takeBack()
	return lockexec.Run(ctx, held, cmd, lockexec.Options{Signals: signals, Unwatched: c.unwatched})
}

// runHolding runs CMD under the lock and exits with CMD's code.
func (c *call) runHolding(held *recipes.Held, cmd *exec.Cmd) error {
	code, err := c.holding(c.ctx, held, cmd)
	switch {
	case errors.Is(err, recipes.ErrLost), errors.Is(err, recipes.ErrClosed):
		c.lost = true
		return failure(codeLost, "the lock was lost, and CMD was ended", err.Error(), "see "+c.self("status")+" and "+c.self("events")+"; if the lease has expired, a longer --ttl survives longer pauses")
	case code < 0 && c.ctx.Err() != nil:
		return err
	case code < 0:
		return execError(c.line.Cmd[0], err)
	case err != nil && c.ctx.Err() == nil:
		c.note("%v", err) // CMD exited on its own while the lock was held, so its exit code is used
	}
	if code != 0 {
		return exit(code)
	}
	return nil
}

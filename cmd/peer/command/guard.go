package command

import (
	"context"
	"errors"
	"io/fs"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
)

func guardCommand() *cli.Command {
	return command(&cli.Command{
		Name:  "guard",
		Usage: "run a program with an embedded node, and free its locks at once if it dies", ArgsUsage: "[-- CMD [ARG…]]",
		Description: "Runs CMD, which has an embedded node, and exits with CMD's code. If CMD dies while it\n" +
			"holds something, guard kills all processes that CMD had started, and waits until they\n" +
			"have exited. Then guard asks the other nodes to free the locks, elections and\n" +
			"registrations that CMD held. The next holder gets them within milliseconds, without\n" +
			"waiting for the TTL. TERM, INT, HUP, QUIT, USR1 and USR2 are passed on to CMD. CMD may\n" +
			"go into the background, or start a successor and exit, as some programs do for an\n" +
			"upgrade. guard then watches the remaining process.\n\n" +
			"--ended takes no CMD and is meant for ExecStopPost= of a systemd unit. It refuses to\n" +
			"act while anything else runs in the unit's control group.\n\n" +
			"Two kinds of lock are never freed early: locks with a delay, and locks whose holder\n" +
			"has called Held.Deadline. All locks that the lock command takes are of the second\n" +
			"kind. A request that CMD had sent may still take effect after the next holder has\n" +
			"started. Only fences prevent that.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "data-dir", Usage: "the data directory of the node is `DIR`", TakesFile: true},
			&cli.BoolFlag{Name: "ended", Usage: "the program and all processes that it started have already exited", DisableDefaultText: true},
		},
	}, runGuard)
}

// guardReleaseTimeout is how long the other nodes may take to revoke the leases, including an election.
const guardReleaseTimeout = 10 * time.Second

func runGuard(c *call) error {
	dir, ended := c.path("data-dir"), c.flags.Bool("ended")
	switch {
	case dir == "":
		return c.usage("--data-dir is missing", "it names the node to guard")
	case ended && len(c.line.Cmd) > 0:
		return c.usage("--ended takes no CMD", "it is for a program that has exited")
	case !ended && len(c.line.Cmd) == 0:
		return c.usage("there is no CMD", "write -- followed by the program that embeds the node, or use --ended after the program has exited")
	}
	g := node.NewGuard(dir)
	defer g.Close()
	if !ended {
		return c.guard(g)
	}
	if err := checkAloneInCgroup(c.ctx); err != nil {
		return failure(1, "nothing is freed early", err.Error(), "see KillMode= in systemd.kill(5); the program's locks expire after their TTL")
	}
	legacy, err := g.Take()
	if err != nil {
		return c.notFreedError(err)
	}
	return c.release(legacy)
}

// notFreedError explains why the leases of a dead program cannot be determined.
func (c *call) notFreedError(err error) error {
	const what, wait = "nothing is freed early", "the program's locks expire after their TTL"
	dir := problem.ShellQuote(c.path("data-dir"))
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return failure(1, what, "the program has started no node on "+dir, "if the program did run a node, name its data directory with --data-dir")
	case isDirInUse(err):
		return failure(1, what, "another process has "+dir, wait)
	}
	return failure(1, what, err.Error(), wait)
}

// release frees the locks and other leases of a dead program. All processes of that program must
// have exited.
func (c *call) release(l *node.Legacy) error {
	if l.Empty() {
		l.Drop()
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.ctx), guardReleaseTimeout)
	defer cancel()
	if err := l.Release(ctx); err != nil {
		return failure(1, "no other node freed the program's locks", err.Error(), "they expire after their TTL")
	}
	return nil
}

// isDirInUse reports whether err says that a process has locked the data directory. That process is a
// successor of CMD, or an unrelated process.
func isDirInUse(err error) bool { return errors.Is(err, node.ErrInUse) }

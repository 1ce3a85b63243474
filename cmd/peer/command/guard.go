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
		Usage: "free at once what a program held that died with a node inside", ArgsUsage: "[-- CMD [ARG…]]",
		Description: "Runs CMD, which has a node inside, and ends with its code. If CMD dies and held\n" +
			"something, guard kills everything that CMD had started, and waits until nothing of\n" +
			"it runs. Then it has the other nodes free the locks, elections and registrations\n" +
			"that CMD held: the next holder has them within milliseconds, not when their TTL is\n" +
			"over. TERM, INT, HUP, QUIT, USR1 and USR2 are passed on to CMD. If CMD goes into the\n" +
			"background, or starts a successor and exits, as some programs do for an upgrade, that\n" +
			"one is guarded.\n\n" +
			"With --ended there is no CMD: for ExecStopPost= of a systemd unit. It refuses\n" +
			"while anything else runs in the unit's control group.\n\n" +
			"Never freed early: locks with a delay, and those whose deadline somebody was told,\n" +
			"as all that the command lock takes. A request that CMD had sent may still be\n" +
			"carried out after the next holder began: only fences keep that out.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "data-dir", Usage: "the data directory of the node is `DIR`", TakesFile: true},
			&cli.BoolFlag{Name: "ended", Usage: "the program has ended, and so has all that it started", DisableDefaultText: true},
		},
	}, runGuard)
}

// guardWait is how long the other nodes may take to revoke the leases, including an election.
const guardWait = 10 * time.Second

func runGuard(c *call) error {
	dir, ended := c.path("data-dir"), c.flags.Bool("ended")
	switch {
	case dir == "":
		return c.usage("--data-dir is missing", "it says which node to look after")
	case ended && len(c.line.Cmd) > 0:
		return c.usage("--ended takes no CMD", "it is for a program that has ended")
	case !ended && len(c.line.Cmd) == 0:
		return c.usage("there is no CMD", "write -- and the program that has the node inside, or --ended after its end")
	}
	g := node.NewGuard(dir)
	defer g.Close()
	if !ended {
		return c.guard(g)
	}
	if err := aloneInGroup(c.ctx); err != nil {
		return failure(1, "nothing is freed early", err.Error(), "see KillMode= in systemd.kill(5); what was held ends by its TTL")
	}
	legacy, err := g.Take()
	if err != nil {
		return c.notFreed(err)
	}
	return c.release(legacy)
}

// notFreed explains why the leases of a dead program cannot be determined.
func (c *call) notFreed(err error) error {
	const what, wait = "nothing is freed early", "what was held ends by its TTL"
	dir := problem.Word(c.path("data-dir"))
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return failure(1, what, "no node has run on "+dir+" yet", "if the program did have one, give --data-dir its data directory")
	case inUse(err):
		return failure(1, what, "another process has "+dir, wait)
	}
	return failure(1, what, err.Error(), wait)
}

// release frees what a program held. No process of that program may still run.
func (c *call) release(l *node.Legacy) error {
	if l.Empty() {
		l.Drop()
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.ctx), guardWait)
	defer cancel()
	if err := l.Release(ctx); err != nil {
		return failure(1, "no other node freed what was held", err.Error(), "it ends by its TTL")
	}
	return nil
}

// inUse reports whether a process has the directory: a successor of CMD, or an unrelated process.
func inUse(err error) bool { return errors.Is(err, node.ErrInUse) }

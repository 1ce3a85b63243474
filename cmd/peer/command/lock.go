package command

import (
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/recipes"
)

func lockCommand(o Options) *cli.Command {
	return acting(&cli.Command{
		Name:  "lock",
		Usage: "run a command while holding a lock", ArgsUsage: "NAME -- CMD [ARG…]",
		Description: "Waits for the lock NAME, runs CMD, releases the lock, and exits with CMD's code. CMD\n" +
			"gets PEER_LOCK_KEY, PEER_FENCE (a number that grows with every holder: pass it to the\n" +
			"resource that the lock protects) and PEER_SOCKET.\n\n" +
			"If this process may have lost the lock, CMD and all processes that it started get TERM\n" +
			"and then KILL, before another process can hold the lock. The exit code is then 5. If\n" +
			"this process is killed or suspended, those processes also end before another can hold\n" +
			"the lock. docs/recipes.md lists the exceptions.\n\n" +
			"The exit code is 3 if the lock was not free in time, 127 if CMD is not found, 126 if\n" +
			"it cannot be run, 128+n if signal n ended it. Signals sent to this process are passed\n" +
			"on to CMD.\n\n" +
			"A name that begins with - needs an extra -- before it, as in lock -- --odd -- CMD. A\n" +
			"command line with -- always runs CMD, even if the lock has the same name as a\n" +
			"subcommand. The exception is when the word after -- begins with -. So\n" +
			"lock show -- --odd shows the lock named --odd.",
		Flags: holdingFlags(o,
			&cli.BoolFlag{Name: "shared", Usage: "take a read lock, shared with other processes that use --shared", DisableDefaultText: true}),
	}, runLock, append(lockNoun.commands(o), breakCommand(o, lockNoun,
		func(l recipes.LockInfo) []recipes.Contender { return slices.Concat(l.Holders, l.Waiters) },
		func(ctx context.Context, c *recipes.Client, name string, fence int64) error {
			return c.Mutex(name).Break(ctx, fence)
		}))...)
}

func runLock(c *call) error {
	return c.acquireAndRun(func(client *recipes.Client, name string, opts recipes.LockOptions) acquirer {
		m := client.RWMutex(name, opts)
		t := acquirer{what: "lock " + quote(name), wait: m.Lock, try: m.TryLock}
		if c.flags.Bool("shared") {
			t.wait, t.try = m.RLock, m.TryRLock
		}
		t.holders = func(ctx context.Context) ([]recipes.Contender, error) {
			l, err := m.Info(ctx)
			return l.Holders, err
		}
		return t
	})
}

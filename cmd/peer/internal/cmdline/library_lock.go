package cmdline

import (
	"context"
	"sync"

	"github.com/urfave/cli/v2"
)

// parseMu is held while urfave/cli parses a command line, because it then writes to global flags and to a global
// command that all apps share. It is released while the product's Before, Action or After runs, since those may take
// long, or run another command line.
var parseMu sync.Mutex

// RunLibrary is like app.RunContext, but several apps may use it concurrently.
func RunLibrary(ctx context.Context, app *cli.App, args []string) error {
	parseMu.Lock()
	held := new(true) // this call holds parseMu
	defer parseMu.Unlock()
	defer func(saved cli.App) {
		app.Before = saved.Before
		app.Action = saved.Action
		app.After = saved.After
		app.Commands = saved.Commands
	}(*app)
	app.Before = wrapUnlocked(held, app.Before)
	app.Action = wrapUnlocked(held, app.Action)
	app.After = wrapUnlocked(held, app.After)
	app.Commands = wrapCommands(held, app.Commands)
	return app.RunContext(ctx, args)
}

// wrapCommands returns copies of the commands, with wrapUnlocked applied to Before, Action and After.
func wrapCommands(held *bool, commands []*cli.Command) []*cli.Command {
	all := make([]*cli.Command, len(commands))
	for i, c := range commands {
		wrapped := *c
		wrapped.Before = wrapUnlocked(held, c.Before)
		wrapped.Action = wrapUnlocked(held, c.Action)
		wrapped.After = wrapUnlocked(held, c.After)
		wrapped.Subcommands = wrapCommands(held, c.Subcommands)
		all[i] = &wrapped
	}
	return all
}

// wrapUnlocked makes f run with parseMu released. The wrapper must check held, because f may run another command line
// on the same app. That nested run finds functions that are already wrapped, and must not unlock twice.
func wrapUnlocked[F ~func(*cli.Context) error](held *bool, f F) F {
	if f == nil {
		return nil
	}
	return func(c *cli.Context) error {
		if !*held {
			return f(c)
		}
		*held = false
		parseMu.Unlock()
		defer func() {
			parseMu.Lock()
			*held = true
		}()
		return f(c)
	}
}

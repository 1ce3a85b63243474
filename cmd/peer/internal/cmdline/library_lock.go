package cmdline

import (
	"context"
	"runtime"
	"strings"
	"sync"

	"github.com/urfave/cli/v2"
)

// parseMu is held while urfave/cli parses a command line, because it then writes to global flags and to a global
// command that all apps share. It is released while the product's Before, Action or After runs, since those may take
// long, and when a callback of the product calls command.Run, which would otherwise deadlock.
var parseMu sync.Mutex

// holder points to the held variable of the RunLibrary call that has locked parseMu. It is guarded by parseMu.
var holder *bool

// RunLibrary is like app.RunContext, but several apps may use it concurrently.
func RunLibrary(ctx context.Context, app *cli.App, args []string) error {
	held := new(bool)
	lockParser(held)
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

func lockParser(held *bool) {
	parseMu.Lock()
	holder, *held = held, true
}

// unlockParser releases parseMu until resume is called. The caller must hold it.
func unlockParser(held *bool) (resume func()) {
	*held = false
	parseMu.Unlock()
	return func() { lockParser(held) }
}

// runUnlocked runs f with parseMu released. holdsParseLock looks for this function's name on the stack.
func runUnlocked(held *bool, f func() error) error {
	defer unlockParser(held)()
	return f()
}

// UnlockIfHeld releases parseMu until resume is called, if this goroutine holds it. That is the case inside the
// callbacks that urfave/cli calls while it parses: a flag's Action, OnUsageError, CommandNotFound, or a value's Set.
func UnlockIfHeld() (resume func()) {
	if !holdsParseLock() {
		return func() {}
	}
	return unlockParser(holder)
}

// holdsParseLock reports whether this goroutine holds parseMu: RunLibrary is on its stack, with no runUnlocked above
// it. A context cannot carry this, since the product may pass any context.
func holdsParseLock() bool {
	var pcs [64]uintptr
	pkgPrefix := ""
	for skip := 1; ; skip += len(pcs) {
		n := runtime.Callers(skip, pcs[:])
		if n == 0 {
			return false
		}
		frames := runtime.CallersFrames(pcs[:n])
		for more := true; more; {
			var f runtime.Frame
			f, more = frames.Next()
			if pkgPrefix == "" {
				pkgPrefix = strings.TrimSuffix(f.Function, "holdsParseLock")
			}
			switch name, ours := strings.CutPrefix(f.Function, pkgPrefix); {
			case ours && name == "RunLibrary":
				return true
			case ours && name == "runUnlocked":
				return false
			}
		}
	}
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
		return runUnlocked(held, func() error { return f(c) })
	}
}

package cmdline

import (
	"context"
	"runtime"
	"strings"
	"sync"

	"github.com/urfave/cli/v2"
)

// reading is held while the library reads a command line, because it then writes to flags and a
// command that all apps of the process share. It is not held while Before, Action or After of the
// product runs, since that may last. Nor is it held during a command.Run that a function of the product
// calls, or that one would wait for ever.
var reading sync.Mutex

// holder belongs to the run that holds reading: whether it does. It is read and written by who
// holds reading.
var holder *bool

// RunLibrary is app.RunContext for several apps at a time.
func RunLibrary(ctx context.Context, app *cli.App, args []string) error {
	held := new(bool)
	read(held)
	defer reading.Unlock()
	defer func(was cli.App) {
		app.Before, app.Action, app.After, app.Commands = was.Before, was.Action, was.After, was.Commands
	}(*app)
	app.Before, app.Action, app.After = apart(held, app.Before), apart(held, app.Action), apart(held, app.After)
	app.Commands = allApart(held, app.Commands)
	return app.RunContext(ctx, args)
}

func read(held *bool) {
	reading.Lock()
	holder, *held = held, true
}

// rest lets other lines be read until resume is called. The caller holds reading.
func rest(held *bool) (resume func()) {
	*held = false
	reading.Unlock()
	return func() { read(held) }
}

// outside runs f while other lines can be read. readsHere knows it by its name.
func outside(held *bool, f func() error) error {
	defer rest(held)()
	return f()
}

// RestHere lets other lines be read if the library, while it reads one, has called the function that
// this goroutine is in: the Action of a flag, OnUsageError, CommandNotFound, or the Set of a value.
func RestHere() (resume func()) {
	if !readsHere() {
		return func() {}
	}
	return rest(holder)
}

// readsHere reports whether this goroutine holds reading: it is in RunLibrary, and not in a
// function that runs outside. Only the stack says so, since the product may pass any context.
func readsHere() bool {
	var pcs [64]uintptr
	own := ""
	for skip := 1; ; skip += len(pcs) {
		n := runtime.Callers(skip, pcs[:])
		if n == 0 {
			return false
		}
		frames := runtime.CallersFrames(pcs[:n])
		for more := true; more; {
			var f runtime.Frame
			f, more = frames.Next()
			if own == "" {
				own = strings.TrimSuffix(f.Function, "readsHere")
			}
			switch name, ours := strings.CutPrefix(f.Function, own); {
			case ours && name == "RunLibrary":
				return true
			case ours && name == "outside":
				return false
			}
		}
	}
}

// allApart returns copies of the commands, whose functions run apart.
func allApart(held *bool, commands []*cli.Command) []*cli.Command {
	all := make([]*cli.Command, len(commands))
	for i, c := range commands {
		own := *c
		own.Before, own.Action, own.After = apart(held, c.Before), apart(held, c.Action), apart(held, c.After)
		own.Subcommands = allApart(held, c.Subcommands)
		all[i] = &own
	}
	return all
}

// apart returns f, for which the library stops reading. held tells whether this run reads: if f
// runs another line on the same app, that one finds functions that are apart already.
func apart[F ~func(*cli.Context) error](held *bool, f F) F {
	if f == nil {
		return nil
	}
	return func(c *cli.Context) error {
		if !*held {
			return f(c)
		}
		return outside(held, func() error { return f(c) })
	}
}

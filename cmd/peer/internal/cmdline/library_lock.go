package cmdline

import (
	"context"
	"runtime"
	"strings"
	"sync"

	"github.com/urfave/cli/v2"
)

// reading is held while urfave/cli parses a command line. During parsing, urfave/cli writes to
// global flags and to a global command, which all apps of the process share. reading is not held
// while the product's Before, Action or After runs, since those may take long. The mutex is also
// released if a callback of the product calls command.Run; that nested call would otherwise
// deadlock.
var reading sync.Mutex

// Each RunLibrary call has a variable named held. holder points to that variable of the call that
// has locked the mutex reading. The same mutex guards holder.
var holder *bool

// RunLibrary is like app.RunContext, but several apps may use it concurrently.
func RunLibrary(ctx context.Context, app *cli.App, args []string) error {
	held := new(bool)
	read(held)
	defer reading.Unlock()
	defer func(was cli.App) {
		app.Before = was.Before
		app.Action = was.Action
		app.After = was.After
		app.Commands = was.Commands
	}(*app)
	app.Before, app.Action, app.After = apart(held, app.Before), apart(held, app.Action), apart(held, app.After)
	app.Commands = allApart(held, app.Commands)
	return app.RunContext(ctx, args)
}

func read(held *bool) {
	reading.Lock()
	holder, *held = held, true
}

// rest releases the mutex reading until resume is called, so that other command lines can be
// parsed. The caller must hold the mutex.
func rest(held *bool) (resume func()) {
	*held = false
	reading.Unlock()
	return func() { read(held) }
}

// outside runs f with the mutex reading released. readsHere looks for this function's name on the
// stack.
func outside(held *bool, f func() error) error {
	defer rest(held)()
	return f()
}

// RestHere releases the parser's lock, reading, until resume is called. It does nothing unless this
// goroutine holds the lock. A goroutine holds it inside the callbacks that urfave/cli calls while
// it parses: the Action of a flag, OnUsageError, CommandNotFound, or the Set of a value.
func RestHere() (resume func()) {
	if !readsHere() {
		return func() {}
	}
	return rest(holder)
}

// readsHere reports whether this goroutine holds the mutex reading. That is the case if RunLibrary
// is on its stack, and the function named outside is not on the stack above that call. The answer
// cannot be stored in a context, since the product may pass any context.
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

// allApart returns copies of the commands, in which Before, Action and After are wrapped by apart.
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

// apart wraps f so that it runs with the mutex reading released. held says whether this RunLibrary
// call holds the mutex. The wrapper must check held, because f may run another command line on the
// same app. That nested run finds functions that are already wrapped, and the mutex must not be
// released twice.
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

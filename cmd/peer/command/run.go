package command

import (
	"context"
	"errors"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
)

type signalsKey struct{}

// oneStop is the time after the first signal in which further signals are ignored. A closing
// terminal sends two signals, and so does timeout(1). Neither asks for an immediate stop.
const oneStop = 500 * time.Millisecond

// WithSignals gives [Run] the signals that the process receives. The first one
// ends the command in good order. A second one, half a second later or more, makes
// Run return at once, while the command still runs, so that main can exit. While
// peer lock runs its command, that command gets the signals instead. SIGTSTP
// suspends the process, but not while a lock is held. Without WithSignals, the end
// of ctx does what the first signal does.
func WithSignals(ctx context.Context, signals <-chan os.Signal) context.Context {
	return context.WithValue(ctx, signalsKey{}, signals)
}

// Run reads args, of which args[0] is the program, runs the command on app and
// returns the exit code. It reports errors to app.ErrWriter and never exits,
// also not for the app's own commands. Several may run at a time, each with an
// app of its own.
func Run(ctx context.Context, app *cli.App, args []string) int {
	defer cmdline.RestHere()()
	if len(args) == 0 {
		args = []string{app.Name}
	}
	app.Setup()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r := &relay{}
	signals, _ := ctx.Value(signalsKey{}).(<-chan os.Signal)

	done := make(chan int, 1)
	go func() {
		err := run(ctx, app, args, r)
		if err != nil {
			report(app.ErrWriter, app.Name, inProduct(app, err))
		}
		done <- codeOf(err)
	}()
	for ended := (time.Time{}); ; {
		select {
		case code := <-done:
			return code
		case s := <-signals:
			if r.pass(s) {
				continue
			}
			if s == syscall.SIGTSTP { // suspend, as the signal does when a process does not catch it
				syscall.Kill(syscall.Getpid(), syscall.SIGSTOP)
				continue
			}
			switch {
			case ended.IsZero():
				ended = time.Now()
				cancel(signalError{s})
			case time.Since(ended) >= oneStop:
				return signalError{s}.code()
			}
		}
	}
}

func run(ctx context.Context, app *cli.App, args []string, r *relay) error {
	if app.ExitErrHandler == nil { // the library's default handler exits the process
		app.ExitErrHandler = func(*cli.Context, error) {}
		defer func() { app.ExitErrHandler = nil }()
	}
	if i := slices.Index(args, "--"); app.EnableBashCompletion && args[len(args)-1] == cmdline.CompleteFlag && (i < 0 || i == len(args)-2) {
		return cmdline.Complete(ctx, app, args[:len(args)-1])
	}
	parsed, err := cmdline.Parse(cmdline.AppLevel(app), args)
	l := line{parsed}
	switch {
	case err != nil:
		return err
	case l.Help:
		cmdline.ShowHelp(app.Writer, l.Path)
		return nil
	case l.Foreign:
		return cmdline.RunLibrary(ctx, app, args)
	}
	err = cmdline.RunLibrary(context.WithValue(ctx, callKey{}, &call{line: l, signals: r}), app, l.Argv)
	var sig signalError
	var own *coded
	if err != nil && errors.As(context.Cause(ctx), &sig) && !errors.As(err, &own) {
		return sig // the signal ended the command, whatever its error says
	}
	return l.withAdvice(err)
}

// relay passes signals to a command that takes them.
type relay struct {
	mu sync.Mutex
	to func(os.Signal)
}

// take passes signals to f from now on. If f is nil, it stops passing them on.
func (r *relay) take(f func(os.Signal)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.to = f
}

func (r *relay) pass(s os.Signal) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.to == nil {
		return false
	}
	r.to(s)
	return true
}

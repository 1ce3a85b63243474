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

// oneStop is how long further signals are ignored after the first one. A closing terminal sends two
// signals in quick succession, and so does timeout(1). That second signal does not mean "exit at
// once".
const oneStop = 500 * time.Millisecond

// WithSignals gives [Run] the signals that the process receives. The first signal stops the command
// gracefully. A second signal, at least half a second later, makes Run return at once, so that main
// can exit although the command still runs. While peer lock runs a command, that command gets the
// signals instead. SIGTSTP suspends the process, but not while a lock is held. Without WithSignals,
// cancelling ctx has the effect of the first signal.
func WithSignals(ctx context.Context, signals <-chan os.Signal) context.Context {
	return context.WithValue(ctx, signalsKey{}, signals)
}

// Run parses args, runs the command on app, and returns the exit code. args[0] is the program. Run
// reports errors to app.ErrWriter and never exits the process, not even for the app's own commands.
// Several calls of Run may be active at once, if each has its own app.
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
			if s == syscall.SIGTSTP { // suspend this process, which is the signal's default action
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
	if app.ExitErrHandler == nil { // the default handler of urfave/cli exits the process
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
	return l.withAdvice(explainRefusal(err))
}

// relay forwards signals to a command that handles them itself, such as peer lock.
type relay struct {
	mu sync.Mutex
	to func(os.Signal)
}

// take passes signals to f from now on. If f is nil, signals are no longer passed on.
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

package recipes

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

const (
	healthEvery   = time.Second     // between two checks
	healthLimit   = 2 * time.Second // for one check
	healthStrikes = 3               // failures in a row that end a leadership
)

// A healthRunner runs a health check, one at a time. Only one goroutine may use it.
type healthRunner struct {
	check  func(ctx context.Context) error // nil: always healthy
	limit  time.Duration                   // for one answer
	answer chan error                      // of the check under way; nil if there is none
}

// errNoReturn is the result of a user's function that ended its goroutine, as t.FailNow does.
var errNoReturn = errors.New("the function ended its goroutine instead of returning")

// unfit says that the health check failed.
type unfit struct{ why error }

func (u *unfit) Error() string { return "the health check failed: " + u.why.Error() }
func (u *unfit) Unwrap() error { return u.why }

// ask returns nil if the check passes, or if ctx ends before that is known. A check that does
// not return in time has failed. Later calls wait for it, and do not start another one beside
// it.
func (g *healthRunner) ask(ctx context.Context) *unfit {
	if g.check == nil {
		return nil
	}
	limit, silent := time.NewTimer(g.limit), fmt.Errorf("no answer in %v", g.limit)
	defer limit.Stop()
	late := g.answer != nil
	for {
		if g.answer == nil {
			g.answer = make(chan error, 1)
			go func(answer chan<- error) { // ends when the user's check returns
				err := errNoReturn
				defer func() { answer <- err }()
				ctx, cancel := context.WithTimeoutCause(ctx, g.limit, silent)
				defer cancel()
				if err = g.check(ctx); err == nil {
					err = context.Cause(ctx) // healthy, but too late
				}
			}(g.answer)
		}
		select {
		case err := <-g.answer:
			g.answer = nil
			switch {
			case late: // the result of an earlier check; now run a new one with all its time
				late = false
				limit.Reset(g.limit)
				continue
			case err == nil || ctx.Err() != nil:
				return nil
			}
			return &unfit{err}
		case <-limit.C:
			return &unfit{silent}
		case <-ctx.Done():
			return nil
		}
	}
}

// watch returns a context that ends when the check has failed strikes times in a row; its cause
// is the *unfit. stop ends the watching and returns that failure, or nil.
func (g *healthRunner) watch(ctx context.Context, strikes int) (fit context.Context, stop func() *unfit) {
	if g.check == nil {
		return ctx, func() *unfit { return nil }
	}
	fit, cancel := context.WithCancelCause(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for failed := 0; wait.Sleep(fit, healthEvery); {
			sick := g.ask(fit)
			if failed++; sick == nil {
				failed = 0
			}
			if failed >= strikes {
				cancel(sick)
			}
		}
	}()
	return fit, func() *unfit {
		cancel(nil)
		<-done
		var sick *unfit
		errors.As(context.Cause(fit), &sick)
		return sick
	}
}

package recipes

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

const (
	healthCheckInterval = time.Second
	healthCheckTimeout  = 2 * time.Second
	maxHealthFailures   = 3 // consecutive failures that end a leadership
)

// A healthRunner runs a health check, one at a time. Only one goroutine may use it.
type healthRunner struct {
	check   func(ctx context.Context) error // nil: always healthy
	timeout time.Duration                   // of one check
	result  chan error                      // of the check in flight; nil if there is none
}

// errGoexit is the result of a user's function that called runtime.Goexit, as t.FailNow does.
var errGoexit = errors.New("the function exited its goroutine instead of returning")

// A healthError is a failed health check.
type healthError struct{ cause error }

func (e *healthError) Error() string { return "the health check failed: " + e.cause.Error() }
func (e *healthError) Unwrap() error { return e.cause }

// probe returns nil if the check passes, or if ctx is done first. A check that times out has failed. Later calls wait
// for it, so that checks never overlap.
func (r *healthRunner) probe(ctx context.Context) *healthError {
	if r.check == nil {
		return nil
	}
	timer, errTimeout := time.NewTimer(r.timeout), fmt.Errorf("no response in %v", r.timeout)
	defer timer.Stop()
	late := r.result != nil
	for {
		if r.result == nil {
			r.result = make(chan error, 1)
			go func(result chan<- error) { // ends when the user's check returns
				err := errGoexit
				defer func() { result <- err }()
				ctx, cancel := context.WithTimeoutCause(ctx, r.timeout, errTimeout)
				defer cancel()
				if err = r.check(ctx); err == nil {
					err = context.Cause(ctx) // healthy, but too late
				}
			}(r.result)
		}
		select {
		case err := <-r.result:
			r.result = nil
			switch {
			case late: // the result of an earlier check; run a new one with the full timeout
				late = false
				timer.Reset(r.timeout)
				continue
			case err == nil || ctx.Err() != nil:
				return nil
			}
			return &healthError{err}
		case <-timer.C:
			return &healthError{errTimeout}
		case <-ctx.Done():
			return nil
		}
	}
}

// watch returns a context that is cancelled, with the *healthError as its cause, after maxFailures consecutive
// failures. stop stops the checks and returns that failure, or nil.
func (r *healthRunner) watch(ctx context.Context, maxFailures int) (healthyCtx context.Context, stop func() *healthError) {
	if r.check == nil {
		return ctx, func() *healthError { return nil }
	}
	healthyCtx, cancel := context.WithCancelCause(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for failed := 0; wait.Sleep(healthyCtx, healthCheckInterval); {
			failure := r.probe(healthyCtx)
			failed++
			if failure == nil {
				failed = 0
			}
			if failed >= maxFailures {
				cancel(failure)
			}
		}
	}()
	return healthyCtx, func() *healthError {
		cancel(nil)
		<-done
		var failure *healthError
		errors.As(context.Cause(healthyCtx), &failure)
		return failure
	}
}

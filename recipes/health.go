package recipes

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/session"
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

// Majority describes whether this process is current: whether it reaches a quorum of the voters, by the path that its
// writes take. It is meant for operators, probes and caches. It never protects a lock: use the context or the Deadline
// of what you hold.
type Majority struct {
	// Proven is when the process last confirmed a majority; zero if it never did. On a node without a member, and in a
	// process without a node, it may be ten seconds old while all is well.
	Proven time.Time

	// Err is nil while the process is current. It wraps ErrNoQuorum and names the cause until the first successful
	// quorum check, and after requests have had no response for three seconds. A cluster that rejects writes because it
	// is busy or full has a majority. After Close, the error of Client.Majority also wraps ErrClosed.
	Err error
}

// Majority returns what is known now, and never waits. If the last successful quorum check is older than three seconds,
// it asks for a new one in the background.
func (c *Client) Majority() Majority {
	m, _ := c.majority()
	if c.engine.Open.Err() != nil {
		m.Err = fmt.Errorf("%w: %w", ErrNoQuorum, session.ClosedError())
	}
	return m
}

func (c *Client) majority() (Majority, <-chan struct{}) {
	fact, changed := c.engine.Majority()
	m := Majority{Proven: fact.Proven}
	if fact.Lost != nil {
		m.Err = session.StaleCacheError(fact.Lost)
	}
	if time.Since(fact.Proven) >= majority.Timeout {
		c.engine.Refresh()
	}
	return m, changed
}

// WatchMajority yields the Majority now, and again whenever the process becomes current or ceases to be. It stops when
// ctx is done, or when the client is closed. While it runs, the process sends a quorum check whenever none has
// succeeded for three seconds.
func (c *Client) WatchMajority(ctx context.Context) iter.Seq[Majority] {
	return func(yield func(Majority) bool) {
		t := time.NewTicker(majority.Timeout / 3)
		defer t.Stop()
		for first, current := true, false; ; first = false {
			m, changed := c.majority()
			if (first || current != (m.Err == nil)) && !yield(m) {
				return
			}
			current = m.Err == nil
			select {
			case <-changed:
			case <-t.C:
			case <-ctx.Done():
				return
			case <-c.engine.Context.Done():
				return
			}
		}
	}
}

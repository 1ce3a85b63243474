package recipes

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/internal/wiring"
	"github.com/quorate/quorate/recipes/internal/backlog"
)

// Reconcilers and derivations call and retry a program's functions by the same rules.

// callHandler calls fn, with a time limit unless that is 0. It also returns if fn panics or calls runtime.Goexit. A row on
// which it panics would otherwise crash all machines at once, and again after each start.
func (c *Client) callHandler(ctx context.Context, kind, name string, limit time.Duration, fn func(context.Context) error) term {
	bounded, cancel := ctx, func() {}
	if limit > 0 {
		bounded, cancel = context.WithTimeout(ctx, limit)
	}
	defer cancel()
	defer c.supervise(bounded, kind, name, c.opt.TTL)()
	began, err, ended := time.Now(), errGoexit, make(chan struct{})
	go func() {
		defer close(ended)
		defer wiring.Of(c).Recover(kind, name, &err)
		err = fn(bounded)
	}()
	<-ended
	return term{led: true, err: err, cause: context.Cause(ctx), took: time.Since(began)}
}

// recordResult continues or ends the series of a key, and returns whether it needs another call, and when.
func (f *failingKeys[ID]) recordResult(id ID, key string, result term, failed *int) (pause time.Duration, again, isFailure bool) {
	if result.cause != nil || errors.Is(result.err, errRowChanged) {
		return 0, true, false
	}
	if verdict := backlog.Classify(result.err, 1, false, backlog.RetryPolicy{}); result.err == nil || verdict.Uncounted {
		*failed = 0
		f.forget(id)
		return verdict.Delay, result.err != nil, false
	}
	pause, *failed = result.backoff(*failed)
	f.recordFailures(id, key, result, 1)
	return pause, true, true
}

// isRetryRequest reports whether err is a result of RetryAfter.
func isRetryRequest(err error) bool {
	return backlog.Classify(err, 1, false, backlog.RetryPolicy{}).Uncounted
}

// retryDelayOf returns the argument of RetryAfter.
func retryDelayOf(err error) time.Duration {
	return backlog.Classify(err, 1, false, backlog.RetryPolicy{}).Delay
}

package backlog

import (
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/internal/text"
	"github.com/quorate/quorate/recipes/internal/session"
)

// A Verdict says what happens to an item after its handler has returned.
type Verdict struct {
	Action    action
	Delay     time.Duration // for Retry
	Uncounted bool          // for Retry: the attempt does not count
	Why       string
}

type action uint8

const (
	Done action = iota
	Retry
	Dead
)

const (
	maxReasonSize = 500 // bytes kept of an error's text
	maxBackoff    = 10 * time.Minute
)

// A RetryPolicy says how a failed item is retried.
type RetryPolicy struct {
	MaxAttempts int // unlimited unless positive
	Backoff     time.Duration
}

// Classify turns a handler's result into a verdict. attempt counts from 1. stopped means that the handler's context was
// cancelled, so an error says nothing about the item.
func Classify(err error, attempt int, stopped bool, policy RetryPolicy) Verdict {
	if err == nil {
		return Verdict{Action: Done} // before the variables below are put on the heap
	}
	var again *retryAfterError
	var dead *rejectError
	switch {
	case errors.As(err, &dead):
		return Verdict{Action: Dead, Why: text.Truncate(err.Error(), maxReasonSize)}
	case errors.As(err, &again):
		return Verdict{Action: Retry, Delay: again.delay, Uncounted: true}
	case stopped:
		return Verdict{Action: Retry, Uncounted: true}
	case policy.MaxAttempts > 0 && attempt >= policy.MaxAttempts:
		return Verdict{Action: Dead, Why: text.Truncate(err.Error(), maxReasonSize)}
	}
	return Verdict{Action: Retry, Delay: backoff(attempt, policy), Why: text.Truncate(err.Error(), maxReasonSize)}
}

// backoff returns the pause after a failed attempt. It doubles each time.
func backoff(attempt int, policy RetryPolicy) time.Duration {
	d, limit := policy.Backoff, max(policy.Backoff, maxBackoff)
	for i := 1; i < attempt && d < limit; i++ {
		d *= 2
	}
	return min(d, limit)
}

// BacksOff reports whether the delay is a backoff after a failure, and not one that the handler requested.
func (v Verdict) BacksOff() bool { return v.Action == Retry && !v.Uncounted }

// AddJitter lengthens a backoff by up to a quarter. random is between 0 and 1.
func AddJitter(pause time.Duration, random float64) time.Duration {
	if pause >= session.MaxDuration {
		return pause
	}
	return pause + time.Duration(random*float64(pause/4))
}

type retryAfterError struct{ delay time.Duration }

// RetryAfter returns the error that requests another attempt after delay.
func RetryAfter(delay time.Duration) error { return &retryAfterError{max(delay, 0)} }

func (e *retryAfterError) Error() string { return fmt.Sprintf("not now, again after %v", e.delay) }

type rejectError struct{ reason string }

// Reject returns the error that makes an item a dead letter.
func Reject(reason string) error { return &rejectError{reason} }

func (e *rejectError) Error() string { return e.reason }

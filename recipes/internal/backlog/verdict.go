package backlog

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/quorate/quorate/recipes/internal/session"
)

// A Verdict says what happens to an item after its handler has returned.
type Verdict struct {
	Action    action
	Delay     time.Duration // Back: how long nobody may take it
	Uncounted bool          // Back: the attempt does not count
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

// RetryPolicy say how often a failed item is tried again.
type RetryPolicy struct {
	MaxAttempts int // attempts; no limit if not above 0
	Backoff     time.Duration
}

// Classify turns the result of a handler into a verdict. attempt counts from 1. stopped says that
// the handler's context had ended by then: an error says nothing about the item in that case.
func Classify(err error, attempt int, stopped bool, policy RetryPolicy) Verdict {
	if err == nil {
		return Verdict{Action: Done} // before the variables below are put on the heap
	}
	var again *retryAfterError
	var dead *rejectError
	switch {
	case errors.As(err, &dead):
		return Verdict{Action: Dead, Why: truncateReason(err.Error())}
	case errors.As(err, &again):
		return Verdict{Action: Retry, Delay: again.delay, Uncounted: true}
	case stopped:
		return Verdict{Action: Retry, Uncounted: true}
	case policy.MaxAttempts > 0 && attempt >= policy.MaxAttempts:
		return Verdict{Action: Dead, Why: truncateReason(err.Error())}
	}
	return Verdict{Action: Retry, Delay: backoff(attempt, policy), Why: truncateReason(err.Error())}
}

// backoff returns the pause after a failed attempt. It doubles each time.
func backoff(attempt int, policy RetryPolicy) time.Duration {
	d, limit := policy.Backoff, max(policy.Backoff, maxBackoff)
	for i := 1; i < attempt && d < limit; i++ {
		d *= 2
	}
	return min(d, limit)
}

// BacksOff reports whether the delay is the pause after a failure, and not one that the handler has asked for.
func (v Verdict) BacksOff() bool { return v.Action == Retry && !v.Uncounted }

// AddJitter lengthens a back-off by up to a quarter, according to chance, which is from 0 to 1.
func AddJitter(pause time.Duration, random float64) time.Duration {
	if pause >= session.MaxDuration {
		return pause
	}
	return pause + time.Duration(random*float64(pause/4))
}

func truncateReason(s string) string { return strings.ToValidUTF8(s[:min(len(s), maxReasonSize)], "") }

// retryAfterError asks for another attempt after a delay.
type retryAfterError struct{ delay time.Duration }

func RetryAfter(delay time.Duration) error { return &retryAfterError{max(delay, 0)} }

func (e *retryAfterError) Error() string { return fmt.Sprintf("not now, again after %v", e.delay) }

// rejectError gives an item up.
type rejectError struct{ reason string }

func Reject(reason string) error { return &rejectError{reason} }

func (e *rejectError) Error() string { return e.reason }

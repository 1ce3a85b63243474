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
	Fate      fate
	Delay     time.Duration // Back: how long nobody may take it
	Uncounted bool          // Back: the attempt does not count
	Why       string
}

type fate uint8

const (
	Done fate = iota
	Back
	Dead
)

const (
	mostWhy        = 500 // bytes kept of an error's text
	longestBackoff = 10 * time.Minute
)

// Retries say how often a failed item is tried again.
type Retries struct {
	Most    int // attempts; no limit if not above 0
	Backoff time.Duration
}

// Judge turns the result of a handler into a verdict. attempt counts from 1. stopped says that
// the handler's context had ended by then: an error says nothing about the item in that case.
func Judge(err error, attempt int, stopped bool, o Retries) Verdict {
	if err == nil {
		return Verdict{Fate: Done} // before the variables below are put on the heap
	}
	var again *later
	var dead *never
	switch {
	case errors.As(err, &dead):
		return Verdict{Fate: Dead, Why: shorten(err.Error())}
	case errors.As(err, &again):
		return Verdict{Fate: Back, Delay: again.delay, Uncounted: true}
	case stopped:
		return Verdict{Fate: Back, Uncounted: true}
	case o.Most > 0 && attempt >= o.Most:
		return Verdict{Fate: Dead, Why: shorten(err.Error())}
	}
	return Verdict{Fate: Back, Delay: backoff(attempt, o), Why: shorten(err.Error())}
}

// backoff returns the pause after a failed attempt. It doubles each time.
func backoff(attempt int, o Retries) time.Duration {
	d, most := o.Backoff, max(o.Backoff, longestBackoff)
	for i := 1; i < attempt && d < most; i++ {
		d *= 2
	}
	return min(d, most)
}

// BacksOff reports whether the delay is the pause after a failure, and not one that the handler has asked for.
func (v Verdict) BacksOff() bool { return v.Fate == Back && !v.Uncounted }

// Spread lengthens a back-off by up to a quarter, according to chance, which is from 0 to 1.
func Spread(pause time.Duration, chance float64) time.Duration {
	if pause >= session.Longest {
		return pause
	}
	return pause + time.Duration(chance*float64(pause/4))
}

func shorten(s string) string { return strings.ToValidUTF8(s[:min(len(s), mostWhy)], "") }

// later asks for another attempt after a delay.
type later struct{ delay time.Duration }

func Later(delay time.Duration) error { return &later{max(delay, 0)} }

func (l *later) Error() string { return fmt.Sprintf("not now, again after %v", l.delay) }

// never gives an item up.
type never struct{ reason string }

func Never(reason string) error { return &never{reason} }

func (n *never) Error() string { return n.reason }

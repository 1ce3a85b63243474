package recipes

import (
	"fmt"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/problem"
)

// A leader flaps if its callback has ended by itself within minStableTerm, in each term for minFlapDuration.
const (
	minStableTerm   = time.Second
	minFlapDuration = 30 * time.Second
	minFlapTerms    = 3 // terms

	// reelectionTimeout is how soon a candidate leads again if all candidates flap. If it waits for longer, another
	// one leads properly, or nobody can.
	reelectionTimeout = 10 * time.Second
)

// flapDetector follows the series of short terms of one call of Run, and tells the node of a long series.
type flapDetector struct {
	alert       *observe.Alert
	name, owner string

	mu    sync.Mutex
	terms int         // in the series
	first time.Time   // when it began
	timer *time.Timer // ends it; nil if there is no series
}

// onElected ends the series, unless the term that begins now is short too.
func (f *flapDetector) onElected() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.terms > 0 {
		f.resetAfterLocked(minStableTerm)
	}
}

// onReturned keeps the series while the leadership is given back, which may be slow.
func (f *flapDetector) onReturned() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stopTimerLocked()
}

// recordTerm takes a term, after which the candidate rests for that long.
func (f *flapDetector) recordTerm(t term, backoff time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	byItself := t.cause == nil || t.resignedWithError()
	if !t.led || !byItself || t.ran >= minStableTerm {
		f.resetLocked()
		return
	}
	if f.terms == 0 {
		f.first = time.Now()
	}
	f.terms++
	f.resetAfterLocked(backoff + reelectionTimeout)
	if f.terms < minFlapTerms || time.Since(f.first) < minFlapDuration {
		return
	}
	result := "no error"
	if t.err != nil {
		result = "the error: " + t.err.Error()
	}
	f.alert.Set(problem.Problem{Code: "leader-flaps", What: fmt.Sprintf("the election %q is flapping: its callback keeps returning immediately", f.name),
		Why: "each time that the process " + f.owner + " leads, its callback returns within a second, with " + result,
		Do:  "fix what makes the callback return; it must run for as long as the process is to lead"})
}

func (f *flapDetector) resetAfterLocked(d time.Duration) {
	f.stopTimerLocked()
	var timer *time.Timer
	timer = time.AfterFunc(d, func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.timer == timer { // else it was stopped too late
			f.resetLocked()
		}
	})
	f.timer = timer
}

func (f *flapDetector) stopTimerLocked() {
	if f.timer != nil {
		f.timer.Stop()
		f.timer = nil
	}
}

// reset ends the series, and its problem.
func (f *flapDetector) reset() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.resetLocked()
}

func (f *flapDetector) resetLocked() {
	f.stopTimerLocked()
	f.terms = 0
	f.alert.Set()
}

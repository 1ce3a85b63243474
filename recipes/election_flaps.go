package recipes

import (
	"fmt"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/problem"
)

// A leader flaps if its callback has ended by itself within shortTerm, in each term for flapsAfter.
const (
	shortTerm  = time.Second
	flapsAfter = 30 * time.Second
	flapsLeast = 3 // terms

	// electedWithin is how soon a candidate leads again if all candidates flap. If it waits for longer, another
	// one leads properly, or nobody can.
	electedWithin = 10 * time.Second
)

// flaps follows the series of short terms of one call of Run, and tells the node of a long series.
type flaps struct {
	alert       *observe.Alert
	name, owner string

	mu    sync.Mutex
	terms int         // in the series
	first time.Time   // when it began
	timer *time.Timer // ends it; nil if there is no series
}

// elected ends the series, unless the term that begins now is short too.
func (f *flaps) elected() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.terms > 0 {
		f.endAfterLocked(shortTerm)
	}
}

// returned keeps the series while the leadership is given back, which may be slow.
func (f *flaps) returned() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stopTimerLocked()
}

// note takes a term, after which the candidate rests for that long.
func (f *flaps) note(t term, rest time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	byItself := t.cause == nil || t.gaveUp()
	if !t.led || !byItself || t.ran >= shortTerm {
		f.endLocked()
		return
	}
	if f.terms == 0 {
		f.first = time.Now()
	}
	f.terms++
	f.endAfterLocked(rest + electedWithin)
	if f.terms < flapsLeast || time.Since(f.first) < flapsAfter {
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

func (f *flaps) endAfterLocked(d time.Duration) {
	f.stopTimerLocked()
	var timer *time.Timer
	timer = time.AfterFunc(d, func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.timer == timer { // else it was stopped too late
			f.endLocked()
		}
	})
	f.timer = timer
}

func (f *flaps) stopTimerLocked() {
	if f.timer != nil {
		f.timer.Stop()
		f.timer = nil
	}
}

// end ends the series, and its problem.
func (f *flaps) end() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.endLocked()
}

func (f *flaps) endLocked() {
	f.stopTimerLocked()
	f.terms = 0
	f.alert.Set()
}

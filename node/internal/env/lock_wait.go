package env

import (
	"fmt"
	"time"

	"github.com/quorate/quorate/internal/problem"
)

// A LockWait is a period in which the node serves nothing, since processes may hold locks of the data that it replaces.
type LockWait struct {
	Problem problem.Problem
	Until   time.Time
}

// LockWaitProblems returns the problem of the current LockWait, with the time that remains.
func (e *Env) LockWaitProblems() []problem.Problem {
	w := e.LockWait.Load()
	if w == nil {
		return nil
	}
	p := w.Problem
	p.What += fmt.Sprintf(" (%v remain)", max(time.Until(w.Until), 0).Round(time.Second))
	return []problem.Problem{p}
}

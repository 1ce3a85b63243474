//go:build unix

package reexec

import (
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"syscall"
	"time"
)

// markVariable holds the marks of all runs that a process belongs to, innermost last. It is inherited, so on Linux it
// identifies descendants that have left the process group.
const markVariable = "QUORATE_RUN"

// anySession selects the processes of all sessions.
const anySession = -1

// A Run is a command and its descendants.
type Run struct {
	Group   int    // its process group; 0 before the start, and once it is known to have exited
	Session int    // the command's. It is 0 if the session began outside the PID namespace, as in some containers
	Mark    string // in the environment of its processes
}

// NewRun returns a run with a mark of its own, and env with that mark.
func NewRun(env []string) (Run, []string) {
	r := Run{Mark: rand.Text()}
	marks := r.Mark
	for _, v := range env {
		if outer, ok := strings.CutPrefix(v, markVariable+"="); ok && outer != "" {
			marks = outer + ":" + r.Mark
		}
	}
	return r, append(slices.Clip(env), markVariable+"="+marks)
}

// A scan is one pass over the process table.
type scan struct {
	incomplete bool // it has lacked descriptors or memory, so it may have missed a process
}

// Signal sends s to the group, and on Linux to the processes that left it.
func (r *Run) Signal(s syscall.Signal) {
	r.SignalGroup(s)
	r.signal(s, anySession)
}

// SignalStrays sends s to the processes that left the group, but not the session, as daemons do.
func (r *Run) SignalStrays(s syscall.Signal) { r.signal(s, r.Session) }

// signal sends only KILL to the processes of a run within this one. The inner run's wrapper
// forwards other signals itself, and many programs exit at once on a second TERM.
func (r *Run) signal(s syscall.Signal, session int) {
	sc := new(scan)
	all, _ := r.strays(sc, sc.processes(), session, s != syscall.SIGKILL) // callers repeat KILL until the run is over
	for _, p := range all {
		p.Signal(s)
		p.Release()
	}
}

// SignalGroup sends s to the group alone.
func (r *Run) SignalGroup(s syscall.Signal) {
	if r.Group != 0 {
		syscall.Kill(-r.Group, s) // no process is left: nothing to do
	}
}

// Exited reports whether no living process is left, neither in the group nor, on Linux, outside it.
// It returns false while this process lacks the descriptors to find out.
func (r *Run) Exited() bool { return r.groupExited() && r.noStrays(anySession) }

// SessionExited is like Exited, but ignores processes with their own session, such as daemons.
func (r *Run) SessionExited() bool { return r.groupExited() && r.noStrays(r.Session) }

// noStrays reports whether there is no stray. If it finds none, nothing is left to kill, so it has time to wait
// for the processes that are in the middle of exec. It waits for about a second at most.
func (r *Run) noStrays(session int) bool {
	sc := new(scan)
	all, unsure := r.strays(sc, sc.processes(), session, false)
	for try := 0; len(all) == 0 && len(unsure) > 0 && try < 1000; try++ {
		time.Sleep(time.Millisecond)
		all, unsure = r.strays(sc, unsure, session, false)
	}
	for _, p := range all {
		p.Release()
	}
	return len(all) == 0 && !sc.incomplete
}

// groupExited reports whether no living process is left in the group. One that may not be signalled,
// because it changed its user, is still there.
func (r *Run) groupExited() bool {
	if r.Group == 0 {
		return true
	}
	err := syscall.Kill(-r.Group, 0)
	if !errors.Is(err, syscall.ESRCH) && (err != nil || !onlyZombies(r.Group)) {
		return false
	}
	r.Group = 0 // processes that left the group may live for days, and its ID may be reused by then
	return true
}

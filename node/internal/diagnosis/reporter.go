package diagnosis

import (
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/events"
)

// A Reporter turns changes of the status into events and lines of the log. One goroutine owns it.
type Reporter struct {
	Log     *slog.Logger
	Events  *events.Log
	Command string // stands for peer in the log; see problem.TextFor

	was       Status // the zero value at first, so the first round reports everything
	hadQuorum bool
	wasReady  bool
	doubt     Since // since when too few voters answer, though a leader is known
	young     youngProblems
	open      []*openProblem // oldest first
}

// Begin must be called before the first Round, and after each restart of the node.
func (r *Reporter) Begin() {
	r.doubt.Note(false)
	r.young = youngProblems{}
}

// Round reports the status now, which has the facts f. It leaves out problems that may pass quickly.
func (r *Reporter) Round(f Facts, now Status) {
	blind := now.blind()
	var begun []problem.Problem
	now.Problems, begun = r.young.lasting(r.lasting(now, f.Leaderless), f.transient, f.Now)
	for _, p := range begun {
		r.Log.Info(p.What, "problem", p.Code)
	}
	r.report(f, now, blind)
}

// blind reports whether the node cannot judge the cluster. Its status then leaves out most problems of it.
func (s *Status) blind() bool {
	return s.Phase != Running || !s.Quorum || slices.ContainsFunc(s.Problems, withCode("no-quorum"))
}

// doubtFor is how long a majority must be unreachable, while raft still knows a leader, before
// there is an event. On a busy machine one request may go unanswered; the next request follows
// within a second.
const doubtFor = 1500 * time.Millisecond

// lasting returns the problems of the current status that deserve an event. It leaves out a lack of
// quorum that may pass quickly, unless that already caused an event. Status shows a lack of quorum
// at once.
func (r *Reporter) lasting(now Status, leaderless time.Duration) []problem.Problem {
	isQuorum := func(p problem.Problem) bool { return p.Code == "no-quorum" }
	lacks := slices.ContainsFunc(now.Problems, isQuorum)
	r.doubt.Note(lacks && (now.Quorum || leaderless == 0)) // a learner never gives up its leader, and a served node has none
	reported := slices.IndexFunc(r.was.Problems, isQuorum)
	if !lacks && reported >= 0 && !now.Quorum && leaderless > 0 {
		// Status shows no problem at the start of an election. The reported problem is not solved by that.
		return append(now.Problems, r.was.Problems[reported])
	}
	if !lacks || reported >= 0 || r.doubt.For() >= doubtFor || leaderless >= absentGrace {
		return now.Problems
	}
	return slices.DeleteFunc(now.Problems, isQuorum)
}

// Report adds an event for each change since the last status that it got.
func (r *Reporter) Report(now Status) { r.report(Facts{}, now, now.blind()) }

func (r *Reporter) report(f Facts, now Status, blind bool) {
	was := r.was
	r.was = now
	if was.Quorum && !now.Quorum && now.Phase == Running {
		r.Events.Add(events.Event{Type: "quorum_lost", Text: "this node lost quorum"})
	}
	if !was.Quorum && now.Quorum && was.Phase == Running && r.hadQuorum {
		r.Events.Add(events.Event{Type: "quorum_restored", Text: "this node has quorum again"})
	}
	r.hadQuorum = r.hadQuorum || now.Quorum
	if now.Leader != "" && now.Leader != was.Leader {
		r.Events.Add(events.Event{Type: "leader_changed", Name: now.Leader, Text: "new leader: " + now.nameOf(now.Leader)})
		if r.wasReady {
			r.Log.Info("the cluster has a leader", "leader", now.nameOf(now.Leader))
		} else {
			r.Log.Info("the node is ready", "name", now.nameOf(now.ID), "leader", now.nameOf(now.Leader))
		}
		r.wasReady = true
	}
	r.tell(f, now)
	r.solve(f, now, blind)
}

// transientGrace is how long a problem with other nodes must last before it causes a warning and an
// event. While nodes start, each waits for the others, but only for seconds. Status shows the
// problem at once.
const transientGrace = 5 * time.Second

// youngProblems records when each possibly transient problem began.
type youngProblems map[string]time.Time // by code

// lasting returns ps without the transient problems (see transient) that are younger than
// transientGrace. begun lists the transient problems that have just appeared; they are logged as
// information only.
func (s youngProblems) lasting(ps []problem.Problem, transient func(code string) bool, now time.Time) (kept, begun []problem.Problem) {
	for code := range s {
		if !slices.ContainsFunc(ps, func(p problem.Problem) bool { return p.Code == code }) {
			delete(s, code)
		}
	}
	kept = ps[:0:0]
	for _, p := range ps {
		if !transient(p.Code) {
			kept = append(kept, p)
			continue
		}
		since, known := s[p.Code]
		if !known {
			s[p.Code], since = now, now
			begun = append(begun, p)
		}
		if now.Sub(since) >= transientGrace {
			kept = append(kept, p)
		}
	}
	return kept, begun
}

// transient reports whether the problem concerns other nodes, and this node is not blocked. Damage
// does not pass, even if it is mended within a second.
func (f Facts) transient(code string) bool {
	if problem.Is(code, problem.Damage) {
		return false
	}
	return f.Driver != nil && f.Phase != Blocked && slices.ContainsFunc(f.Driver.Problems, func(p problem.Problem) bool { return p.Code == code })
}

// Since records when a condition became true. One goroutine calls Note, and any may call For.
type Since struct{ at atomic.Pointer[time.Time] }

// Note says whether the condition is true now.
func (s *Since) Note(so bool) {
	if !so {
		s.at.Store(nil)
	} else if s.at.Load() == nil {
		s.at.Store(new(time.Now()))
	}
}

// For returns how long the condition has been true; 0 if it is false.
func (s *Since) For() time.Duration {
	if at := s.at.Load(); at != nil {
		return time.Since(*at)
	}
	return 0
}

package diagnosis

import (
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/events"
)

// A Reporter turns status changes into events and log lines. One goroutine owns it.
type Reporter struct {
	Log     *slog.Logger
	Events  *events.Log
	Command string // stands for peer in the log; see problem.TextFor

	prev          Status // the zero value at first, so the first round reports everything
	hadQuorum     bool
	wasReady      bool
	quorumSuspect Stopwatch // too few voters are reachable, though a leader is known
	debouncer     debouncer
	open          []*openProblem // oldest first
}

// Reset must be called before the first Observe, and after each restart of the node.
func (r *Reporter) Reset() {
	r.quorumSuspect.Set(false)
	r.debouncer = debouncer{}
}

// Observe is like Report, but debounces transient problems. status is the status of f.
func (r *Reporter) Observe(f Facts, status Status) {
	noClusterView := status.lacksClusterView()
	var begun []problem.Problem
	status.Problems, begun = r.debouncer.filter(r.debounceQuorumLoss(status, f.Leaderless), f.isTransient, f.Now)
	for _, p := range begun {
		r.Log.Info(p.What, "problem", p.Code)
	}
	r.report(f, status, noClusterView)
}

// lacksClusterView reports whether the node cannot assess the cluster. Its status then omits most cluster problems.
func (s *Status) lacksClusterView() bool {
	return s.Phase != Running || !s.Quorum || slices.ContainsFunc(s.Problems, withCode("no-quorum"))
}

// suspectQuorumGrace is how long a majority must be unreachable, while raft still knows a leader, before
// there is an event. On a busy machine one request may go unanswered; the next request follows
// within a second.
const suspectQuorumGrace = 1500 * time.Millisecond

// debounceQuorumLoss returns the problems without a recent no-quorum, unless that was already reported. Only events are
// debounced; Status shows it immediately.
func (r *Reporter) debounceQuorumLoss(status Status, leaderless time.Duration) []problem.Problem {
	isQuorum := func(p problem.Problem) bool { return p.Code == "no-quorum" }
	lacks := slices.ContainsFunc(status.Problems, isQuorum)
	r.quorumSuspect.Set(lacks && (status.Quorum || leaderless == 0)) // a learner never gives up its leader, and a proxy node has none
	reported := slices.IndexFunc(r.prev.Problems, isQuorum)
	electing := !status.Quorum && leaderless > 0
	if !lacks && reported >= 0 && electing {
		// Status shows no problem at the start of an election. The reported problem is not solved by that.
		return append(status.Problems, r.prev.Problems[reported])
	}
	persistent := r.quorumSuspect.Elapsed() >= suspectQuorumGrace || leaderless >= absentGrace
	if !lacks || reported >= 0 || persistent {
		return status.Problems
	}
	return slices.DeleteFunc(status.Problems, isQuorum)
}

// Report adds an event for each change since the last status that it got.
func (r *Reporter) Report(status Status) { r.report(Facts{}, status, status.lacksClusterView()) }

func (r *Reporter) report(f Facts, status Status, noClusterView bool) {
	prev := r.prev
	r.prev = status
	if prev.Quorum && !status.Quorum && status.Phase == Running {
		r.Events.Add(events.Event{Type: "quorum_lost", Text: "this node lost quorum"})
	}
	if !prev.Quorum && status.Quorum && prev.Phase == Running && r.hadQuorum {
		r.Events.Add(events.Event{Type: "quorum_restored", Text: "this node has quorum again"})
	}
	r.hadQuorum = r.hadQuorum || status.Quorum
	if status.Leader != "" && status.Leader != prev.Leader {
		r.Events.Add(events.Event{Type: "leader_changed", Name: status.Leader, Text: "new leader: " + status.nameOf(status.Leader)})
		if r.wasReady {
			r.Log.Info("the cluster has a leader", "leader", status.nameOf(status.Leader))
		} else {
			r.Log.Info("the node is ready", "name", status.nameOf(status.ID), "leader", status.nameOf(status.Leader))
		}
		r.wasReady = true
	}
	r.reportNew(f, status)
	r.reportResolved(f, status, noClusterView)
}

// transientGrace is how long a problem with other nodes must last before it causes a warning and an
// event. While nodes start, each waits for the others, but only for seconds. Status shows the
// problem at once.
const transientGrace = 5 * time.Second

// debouncer records when each possibly transient problem began.
type debouncer map[string]time.Time // by code

// filter returns ps without the transient problems that are younger than transientGrace. begun lists those that have
// just appeared, which are logged as information only.
func (d debouncer) filter(ps []problem.Problem, transient func(code string) bool, now time.Time) (kept, begun []problem.Problem) {
	for code := range d {
		if !slices.ContainsFunc(ps, func(p problem.Problem) bool { return p.Code == code }) {
			delete(d, code)
		}
	}
	kept = ps[:0:0]
	for _, p := range ps {
		if !transient(p.Code) {
			kept = append(kept, p)
			continue
		}
		since, known := d[p.Code]
		if !known {
			d[p.Code], since = now, now
			begun = append(begun, p)
		}
		if now.Sub(since) >= transientGrace {
			kept = append(kept, p)
		}
	}
	return kept, begun
}

// isTransient reports whether the problem concerns other nodes, and this node is not blocked. Corruption is never
// transient, even if it is healed within a second.
func (f Facts) isTransient(code string) bool {
	if problem.Is(code, problem.Corruption) {
		return false
	}
	return f.Driver != nil && f.Phase != Blocked && slices.ContainsFunc(f.Driver.Problems, func(p problem.Problem) bool { return p.Code == code })
}

// A Stopwatch measures how long a condition has held. One goroutine calls Set, and any may call Elapsed.
type Stopwatch struct{ at atomic.Pointer[time.Time] }

// Set records whether the condition holds now.
func (s *Stopwatch) Set(active bool) {
	if !active {
		s.at.Store(nil)
	} else if s.at.Load() == nil {
		s.at.Store(new(time.Now()))
	}
}

// Elapsed returns how long the condition has been true; 0 if it is false.
func (s *Stopwatch) Elapsed() time.Duration {
	if at := s.at.Load(); at != nil {
		return time.Since(*at)
	}
	return 0
}

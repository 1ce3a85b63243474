package diagnosis

import (
	"regexp"
	"slices"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/node/internal/incident"
)

// An openProblem is a code, or one of a program's own problems, that was reported, and is not resolved yet.
type openProblem struct {
	code         string
	subject      string            // it counts only for problem.OfProgram
	fromFeature  bool              // a component reports it, regardless of the cluster's state
	shown        []problem.Problem // with that code, when it was last shown
	about        []string          // the other machines that those name
	fingerprints []string          // of the last reported causes
	reportedAt   time.Time

	since      time.Time // when it was first reported
	asProgress bool      // it has been logged only as information
}

func (o *openProblem) covers(p problem.Problem) bool {
	return p.Code == o.code && (o.code != problem.OfProgram || p.Subject == o.subject)
}

// New causes of one code are rate-limited, because a text may change constantly, as when it quotes a command.
const (
	causeBurst    = 16
	causeInterval = 10 * time.Minute
)

// reportNew adds an event for each new problem, and for each new cause of an open one.
func (r *Reporter) reportNew(f Facts, status Status) {
	for i, first := range status.Problems {
		at := slices.IndexFunc(r.open, func(o *openProblem) bool { return o.covers(first) })
		if at < 0 {
			fromFeature := slices.Contains(f.Urgent, first) || slices.Contains(f.Minor, first)
			at = len(r.open)
			r.open = append(r.open, &openProblem{code: first.Code, subject: first.Subject, fromFeature: fromFeature, since: f.Now})
		}
		o := r.open[at]
		if slices.ContainsFunc(status.Problems[:i], o.covers) {
			continue
		}
		shown := slices.DeleteFunc(slices.Clone(status.Problems), func(p problem.Problem) bool { return !o.covers(p) })
		progress := o.isProgress(f, status)
		if o.asProgress && !progress {
			r.logProblem(first, false)
		}
		o.asProgress = progress
		if slices.Equal(shown, o.shown) {
			continue
		}
		about := status.machinesNamedIn(shown)
		otherMachines := problem.Is(o.code, problem.BlamesOthers) && !slices.Equal(about, o.about)
		otherCount := problem.Is(o.code, problem.CountsVoters) && o.shown != nil && first.What != o.shown[0].What
		if otherMachines || otherCount {
			o.fingerprints = nil
		}
		o.shown, o.about = shown, about
		for _, p := range shown {
			if o.admitCause(p) {
				r.logProblem(p, progress)
				r.Events.Add(events.Event{Type: "problem", Name: p.Code, Text: p.String(), Problem: &p, About: about})
			}
		}
	}
}

// bootstrapGrace is how long a new node waits for the other machines before it warns. Operators start them one by one.
const bootstrapGrace = 2 * time.Minute

// isProgress reports whether the problem is a normal step of a cluster's first start.
func (o *openProblem) isProgress(f Facts, status Status) bool {
	isNew := f.Driver != nil && f.Driver.State.Cluster() == (rules.Hash{})
	waits := o.code == "voters-missing" || o.code == "seed-silent"
	return waits && (isNew || status.Phase == Forming) && f.Now.Sub(o.since) < bootstrapGrace
}

func (r *Reporter) logProblem(p problem.Problem, progress bool) {
	log := r.Log.Warn
	if progress {
		log = r.Log.Info
	}
	log(p.What, "problem", p.Code, "why", problem.TextFor(r.Command, p.Why), "do", problem.TextFor(r.Command, p.Do))
}

func withCode(code string) func(problem.Problem) bool {
	return func(p problem.Problem) bool { return p.Code == code }
}

// admitCause reports whether p's cause is new and within the rate limit, and if so records it.
func (o *openProblem) admitCause(p problem.Problem) bool {
	fingerprint := incident.Fingerprint(p.What + ": " + p.Why)
	if slices.Contains(o.fingerprints, fingerprint) || (len(o.fingerprints) == causeBurst && time.Since(o.reportedAt) < causeInterval) {
		return false
	}
	o.fingerprints = append(o.fingerprints[max(0, len(o.fingerprints)-causeBurst+1):], fingerprint)
	o.reportedAt = time.Now()
	return true
}

var (
	countPattern    = regexp.MustCompile(`\b\d+ of \d+\b`)                       // a machine may be called 1
	nameAddrPattern = regexp.MustCompile(`([^\s,:]+) \(\[?[0-9a-f.:]+\]?:\d+\)`) // a proxy node that is gone is on no list
)

// machinesNamedIn returns the other machines that the problems name, sorted. It reads Why only if What names none.
func (s *Status) machinesNamedIn(ps []problem.Problem) (names []string) {
	for _, p := range ps {
		for _, text := range []string{p.What, p.Why} {
			had := len(names)
			text = countPattern.ReplaceAllString(text, "")
			for _, m := range s.Members {
				if !m.Self && (incident.Mentions(text, DisplayName(m)) || incident.Mentions(text, m.Address)) {
					names = append(names, DisplayName(m))
				}
			}
			if p.Code == "served-missing" {
				for _, found := range nameAddrPattern.FindAllStringSubmatch(text, -1) {
					names = append(names, found[1])
				}
			}
			if len(names) > had {
				break
			}
		}
	}
	names = sortedUnique(names)
	return names[:min(len(names), events.MaxAbout)]
}

// reportResolved adds an event for each open problem whose cause has gone. Absence from the status is not enough: a
// worse problem may mask it.
func (r *Reporter) reportResolved(f Facts, status Status, noClusterView bool) {
	var open []*openProblem
	for i, o := range r.open {
		present := slices.ContainsFunc(status.Problems, o.covers)
		unknown := status.Phase == Stopped || (noClusterView && !o.isLocal(f))
		if present || unknown || o.isMasked(status, r.open[i+1:]) {
			open = append(open, o)
			continue
		}
		log := r.Log
		if o.code == problem.OfProgram {
			log = log.With("name", o.subject)
		}
		log.Info("problem resolved", "problem", o.code)
		r.Events.Add(events.Event{Type: "problem_solved", Name: o.code, Text: "resolved: " + o.shown[0].What})
	}
	r.open = open
}

// isLocal reports whether the node can assess the problem without the cluster.
func (o *openProblem) isLocal(f Facts) bool {
	measured := o.code == "space-low" && f.Running // only a member monitors the disk
	return o.fromFeature || measured || problem.Is(o.code, problem.Local)
}

// isMasked reports whether a worse problem hides this one. later are the open problems that
// began after it.
func (o *openProblem) isMasked(status Status, later []*openProblem) bool {
	if slices.ContainsFunc(status.Problems, func(p problem.Problem) bool { return problem.Hides(p.Code, o.code) }) {
		return true
	}
	if !problem.Is(o.code, problem.BlamesOthers) {
		return false
	}
	// A flaky machine has not recovered if it is now unreachable, or has another such problem.
	named := func(name string) bool { return slices.Contains(o.about, name) }
	return slices.ContainsFunc(status.Members, func(m Member) bool { return m.Silent && m.Role != "" && named(DisplayName(m)) }) ||
		slices.ContainsFunc(later, func(l *openProblem) bool {
			return problem.Is(l.code, problem.BlamesOthers) && slices.ContainsFunc(l.about, named) && slices.ContainsFunc(status.Problems, withCode(l.code))
		})
}

// Package incident turns the event journals of a cluster's machines into a list of incidents, one for each fault. The
// package stores nothing. It computes the incidents from the events of the types "problem", "problem_solved",
// "stopped", "crashed" and "started".
//
// One fault is reported many times in the journals. For example, after a cable is pulled, the unplugged machine reports
// all others as missing, and all others report the unplugged machine. So the package works in three steps. It first
// attributes each report to the machine that has the fault. It then merges the reports about one machine that coincide
// in time into one incident. Finally it adds to that incident the reports of the fault's effects on other machines.
package incident

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/events"
)

// An Incident has the fields of node.Incident, which documents them.
type Incident struct {
	Machine    string
	Start, End time.Time
	Unseen     bool
	Causes     []Cause
}

// A Cause has the fields of node.IncidentCause, which documents them.
type Cause struct {
	Time   time.Time
	Code   string
	Text   string
	SeenBy string
}

const (
	// mergeWindow is the largest gap between two reports of one fault. A node takes that long to notice and recover.
	mergeWindow = 30 * time.Second
	// electionWindow is how long the loss of a leader may affect the other machines.
	electionWindow = 15 * time.Second

	// Journals are untrusted input, so these bound time and memory.
	maxPeriods = 10_000 // of all machines; each has its share, from its newest events
	maxCauses  = 32     // of one incident
)

// Find returns the incidents in the journals, by their start. Each journal is of one machine, oldest first.
func Find(journals [][]events.Event) []Incident {
	var all []*period
	for _, journal := range journals {
		all = append(all, periodsOf(journal, maxPeriods/len(journals))...)
	}
	return groupIncidents(attribute(all))
}

// attribute assigns each period to the machines that have the fault.
func attribute(all []*period) (blamed []period) {
	against, down := map[string][]*period{}, map[string][]*period{}
	for _, p := range all {
		if familyOf(p.code) == "" {
			against[p.subject] = append(against[p.subject], p)
		}
		if p.code == "" {
			down[p.subject] = append(down[p.subject], p)
		}
	}
	for _, p := range all {
		machines := []string{p.subject}
		switch {
		case p.subject != p.reporter:
			// A partitioned machine reports all others as missing, so the larger side is believed.
			if countReporters(against[p.reporter], p.isWithin) > countReporters(against[p.subject], p.isNear) {
				machines[0] = p.reporter
			}
		case familyOf(p.code) == "" && p.isCausedByDowntime(down):
			machines = p.mentioned
		}
		for _, subject := range machines {
			blamed = append(blamed, *p)
			blamed[len(blamed)-1].subject = subject
		}
	}
	return blamed
}

// countReporters counts the machines that reported a matching period. all must be grouped by reporter.
func countReporters(all []*period, match func(*period) bool) (n int) {
	var last *period
	for _, p := range all {
		if (last == nil || last.reporter != p.reporter) && match(p) {
			n, last = n+1, p
		}
	}
	return n
}

func (p *period) isNear(o *period) bool {
	return p.from.Sub(o.to) <= mergeWindow && o.from.Sub(p.to) <= mergeWindow
}

// isWithin leaves less slack than isNear: a fault just before or after does not discredit a witness.
func (p *period) isWithin(o *period) bool {
	return o.from.Sub(p.from) <= mergeWindow/2 && p.to.Sub(o.to) <= mergeWindow/2
}

// isCausedByDowntime reports whether all machines that the period mentions were down when it began, according to their
// own journals, and it ended when one of them was back.
func (p *period) isCausedByDowntime(down map[string][]*period) (ends bool) {
	for _, name := range p.mentioned {
		at := slices.IndexFunc(down[name], func(d *period) bool { return !d.lastAlive.After(p.from) && !d.to.Before(p.from) })
		if at < 0 {
			return false
		}
		ends = ends || down[name][at].to.Sub(p.to).Abs() <= mergeWindow
	}
	return ends
}

// A group is the periods of one incident. The first is on its machine, and has its start.
type group struct {
	periods  []period
	earliest time.Time // the end of the group before it
	to       time.Time
	outage   bool // one of its own periods is certainly a fault
}

// isEffectOf reports whether the group has only what the outage of another machine has caused.
func (g *group) isEffectOf(outage *group) bool {
	first := outage.periods[0]
	coincides := g.periods[0].from.Sub(first.from).Abs() <= mergeWindow && g.to.Sub(outage.to) <= mergeWindow
	if !outage.outage || first.subject == g.periods[0].subject || !coincides {
		return false
	}
	waited := func(p period) bool {
		return p.reporter == g.periods[0].subject && !problem.Is(p.code, problem.BlamesOthers)
	}
	return !slices.ContainsFunc(g.periods, func(p period) bool {
		return problem.Is(p.code, problem.MaybeSecondary) && p.to.Sub(p.from) > electionWindow
	}) ||
		slices.ContainsFunc(outage.periods, waited)
}

// mergeEffects merges the groups that are only effects of an outage into that outage.
func mergeEffects(all []*group) (left []*group) {
	for _, g := range all {
		onlyEffects := !slices.ContainsFunc(g.periods, func(p period) bool { return !p.mayBeEffect() })
		if at := slices.IndexFunc(all, func(o *group) bool { return onlyEffects && g.isEffectOf(o) }); at >= 0 {
			all[at].periods = append(all[at].periods, g.periods...)
			all[at].to = slices.MaxFunc([]time.Time{all[at].to, g.to}, time.Time.Compare)
		} else {
			left = append(left, g)
		}
	}
	return left
}

func (p *period) mayBeEffect() bool {
	return problem.Is(p.code, problem.Secondary|problem.MaybeSecondary)
}

// groupIncidents makes one incident of the adjacent periods of one machine and family.
func groupIncidents(all []period) []Incident {
	slices.SortStableFunc(all, func(a, b period) int { return a.from.Compare(b.from) })
	var groups []*group
	last := map[[2]string]*group{}
	for _, p := range all {
		key := [2]string{p.subject, familyOf(p.code)}
		g := last[key]
		if g == nil || p.from.Sub(g.to) > mergeWindow {
			next := &group{to: p.to}
			if g != nil {
				next.earliest = g.to
			}
			g = next
			last[key] = next
			groups = append(groups, next)
		}
		g.outage = g.outage || (key[1] == "" && !p.mayBeEffect())
		g.periods = append(g.periods, p)
		if p.to.After(g.to) {
			g.to = p.to
		}
	}
	found := []Incident{}
	for _, g := range mergeEffects(groups) {
		if !slices.ContainsFunc(g.periods, func(p period) bool { return !p.graceful || p.to.Sub(p.from) > mergeWindow }) {
			continue // a restart is no incident
		}
		first := g.periods[0]
		in := Incident{Machine: first.subject, Start: first.from, Causes: causesOf(g.periods)}
		if first.code == "" && first.lastAlive.Before(first.from) { // a crash that no other machine has seen
			in.Start, in.Unseen = slices.MaxFunc([]time.Time{first.lastAlive, g.earliest}, time.Time.Compare), true
		}
		if g.to != never {
			in.End = g.to
		}
		found = append(found, in)
	}
	slices.SortStableFunc(found, func(a, b Incident) int { return a.Start.Compare(b.Start) })
	return found
}

// causesOf returns each cause once. The first is the one that the machine reported about itself for the longest time,
// since the initial text of a problem is often a guess.
func causesOf(periods []period) []Cause {
	var all []cause
	for _, p := range periods {
		all = append(all, p.causes...)
	}
	rank := func(c cause) int {
		switch {
		case c.SeenBy != periods[0].subject:
			return 1
		case problem.Is(c.Code, problem.BlamesOthers): // the machine with the fault has blamed others
			return 0
		case problem.Is(c.Code, problem.Corruption): // even if it is fixed in a second, the disk is bad
			return 3
		}
		return 2
	}
	main := slices.MaxFunc(all, func(a, b cause) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.duration, b.duration))
	})
	slices.SortStableFunc(all, func(a, b cause) int { return a.Time.Compare(b.Time) })
	var causes []Cause
	seen := map[[2]string]bool{}
	for _, c := range slices.Insert(all, 0, main) {
		if key := [2]string{c.Code, Fingerprint(c.Text)}; !seen[key] {
			seen[key], causes = true, append(causes, c.Cause)
		}
		if len(causes) == maxCauses {
			break
		}
	}
	return causes
}

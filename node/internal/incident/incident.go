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
	// near is how far apart two traces of one fault may be. A node takes that long to notice, and to recover.
	near = 30 * time.Second
	// election is how long the loss of a leader may trouble the other machines.
	election = 15 * time.Second

	// A journal may come from anybody, so these bound time and memory.
	periodsMost = 10_000 // of all machines; each has its share, from its newest events
	causesMost  = 32     // of one incident
)

// Find returns the incidents in the journals, by their start. Each journal is of one machine, oldest first.
func Find(journals [][]events.Event) []Incident {
	var all []*period
	for _, journal := range journals {
		all = append(all, periodsOf(journal, periodsMost/len(journals))...)
	}
	return join(blame(all))
}

// blame gives each period to the machines that have the fault.
func blame(all []*period) (blamed []period) {
	against, down := map[string][]*period{}, map[string][]*period{}
	for _, s := range all {
		if familyOf(s.code) == "" {
			against[s.on] = append(against[s.on], s)
		}
		if s.code == "" {
			down[s.on] = append(down[s.on], s)
		}
	}
	for _, s := range all {
		machines := []string{s.on}
		switch {
		case s.on != s.by:
			// A machine that is cut off misses all others. So the side with more machines is believed.
			if voices(against[s.by], s.within) > voices(against[s.on], s.meets) {
				machines[0] = s.by
			}
		case familyOf(s.code) == "" && s.waitsFor(down):
			machines = s.named
		}
		for _, on := range machines {
			blamed = append(blamed, *s)
			blamed[len(blamed)-1].on = on
		}
	}
	return blamed
}

// voices counts the machines that have reported such a period. The periods of one machine follow each other in all.
func voices(all []*period, such func(*period) bool) (n int) {
	var last *period
	for _, s := range all {
		if (last == nil || last.by != s.by) && such(s) {
			n, last = n+1, s
		}
	}
	return n
}

func (s *period) meets(o *period) bool {
	return s.from.Sub(o.to) <= near && o.from.Sub(s.to) <= near
}

// within leaves less slack than meets: a fault just before or after does not discredit a witness.
func (s *period) within(o *period) bool {
	return o.from.Sub(s.from) <= near/2 && s.to.Sub(o.to) <= near/2
}

// waitsFor reports whether the period only follows from the downtime of others: all machines that it names did
// not run when it began, as their own journals show, and it ended when one of them was back.
func (s *period) waitsFor(down map[string][]*period) (ends bool) {
	for _, name := range s.named {
		at := slices.IndexFunc(down[name], func(d *period) bool { return !d.alive.After(s.from) && !d.to.Before(s.from) })
		if at < 0 {
			return false
		}
		ends = ends || down[name][at].to.Sub(s.to).Abs() <= near
	}
	return ends
}

// A group is the periods of one incident. The first is on its machine, and has its start.
type group struct {
	periods  []period
	earliest time.Time // the end of the group before it
	to       time.Time
	outage   bool // one of its own periods is a fault for sure
}

// follows reports whether the group has only what the outage of another machine has caused.
func (g *group) follows(outage *group) bool {
	first := outage.periods[0]
	if !outage.outage || first.on == g.periods[0].on || g.periods[0].from.Sub(first.from).Abs() > near || g.to.Sub(outage.to) > near {
		return false
	}
	waited := func(s period) bool { return s.by == g.periods[0].on && !problem.Is(s.code, problem.OfOthers) }
	return !slices.ContainsFunc(g.periods, func(s period) bool { return problem.Is(s.code, problem.MayFollow) && s.to.Sub(s.from) > election }) ||
		slices.ContainsFunc(outage.periods, waited)
}

// fold gives the groups that only follow from an outage to that outage.
func fold(all []*group) (left []*group) {
	for _, g := range all {
		mere := !slices.ContainsFunc(g.periods, func(s period) bool { return !s.mayFollow() })
		if at := slices.IndexFunc(all, func(o *group) bool { return mere && g.follows(o) }); at >= 0 {
			all[at].periods = append(all[at].periods, g.periods...)
			all[at].to = slices.MaxFunc([]time.Time{all[at].to, g.to}, time.Time.Compare)
		} else {
			left = append(left, g)
		}
	}
	return left
}

func (s *period) mayFollow() bool {
	return problem.Is(s.code, problem.Follows|problem.MayFollow)
}

// join makes one incident of the periods of one machine and family that meet.
func join(all []period) []Incident {
	slices.SortStableFunc(all, func(a, b period) int { return a.from.Compare(b.from) })
	var groups []*group
	last := map[[2]string]*group{}
	for _, s := range all {
		key := [2]string{s.on, familyOf(s.code)}
		g := last[key]
		if g == nil || s.from.Sub(g.to) > near {
			next := &group{to: s.to}
			if g != nil {
				next.earliest = g.to
			}
			g, last[key], groups = next, next, append(groups, next)
		}
		g.outage = g.outage || (key[1] == "" && !s.mayFollow())
		g.periods = append(g.periods, s)
		if s.to.After(g.to) {
			g.to = s.to
		}
	}
	found := []Incident{}
	for _, g := range fold(groups) {
		if !slices.ContainsFunc(g.periods, func(s period) bool { return !s.orderly || s.to.Sub(s.from) > near }) {
			continue // a restart is no incident
		}
		first := g.periods[0]
		in := Incident{Machine: first.on, Start: first.from, Causes: causesOf(g.periods)}
		if first.code == "" && first.alive.Before(first.from) { // a crash that no other machine has seen
			in.Start, in.Unseen = slices.MaxFunc([]time.Time{first.alive, g.earliest}, time.Time.Compare), true
		}
		if g.to != never {
			in.End = g.to
		}
		found = append(found, in)
	}
	slices.SortStableFunc(found, func(a, b Incident) int { return a.Start.Compare(b.Start) })
	return found
}

// causesOf returns each cause once. The first is what the machine has said of itself for the longest time: the
// first text of a problem is often a guess.
func causesOf(periods []period) []Cause {
	var all []cause
	for _, s := range periods {
		all = append(all, s.causes...)
	}
	rank := func(c cause) int {
		switch {
		case c.SeenBy != periods[0].on:
			return 1
		case problem.Is(c.Code, problem.OfOthers): // the machine with the fault has blamed others
			return 0
		case problem.Is(c.Code, problem.Damage): // it may be mended in a second, and its disk is bad all the same
			return 3
		}
		return 2
	}
	main := slices.MaxFunc(all, func(a, b cause) int { return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.stood, b.stood)) })
	slices.SortStableFunc(all, func(a, b cause) int { return a.Time.Compare(b.Time) })
	var causes []Cause
	seen := map[[2]string]bool{}
	for _, c := range slices.Insert(all, 0, main) {
		if key := [2]string{c.Code, Gist(c.Text)}; !seen[key] {
			seen[key], causes = true, append(causes, c.Cause)
		}
		if len(causes) == causesMost {
			break
		}
	}
	return causes
}

package rules

import (
	"cmp"
	"slices"
)

// overtaken decides for a node that meets another cluster after a take-over. The side that has
// written less since then yields. A node with nothing to lose joins the other side by itself. Any
// other node stops until a person chooses. overtaken returns no kind if the node goes on as before.
func (d *decision) overtaken() (Kind, []Reason) {
	s := d.s
	if !s.Started && s.Home == (Hash{}) { // it has no cluster yet; see late
		return "", nil
	}
	winner := d.winner()
	switch {
	case s.Yields != nil && winner == nil && d.released():
		d.plan.released = true
		return "", nil
	case s.Yields != nil:
		return d.yield(s.Yields)
	case winner == nil:
		return "", nil
	case !s.Member || d.covered(winner):
		d.plan.Home, d.plan.Overtaken = winner.Member, true
		return Expel, []Reason{{Code: "replaced", Nodes: []NodeRef{d.ref(winner.ID)}}}
	}
	return d.yield(&Yield{Home: winner.Member, By: winner.ID, Name: winner.Name})
}

func (d *decision) yield(y *Yield) (Kind, []Reason) {
	d.plan.yields, d.plan.Overtaken = y, true
	d.plan.Notices = slices.DeleteFunc(d.plan.Notices, func(r Reason) bool { return r.Code == "foreign-cluster" }) // its advice is another
	by := d.ref(y.By)
	by.Name = cmp.Or(by.Name, y.Name)
	return Blocked, []Reason{{Code: "taken-over", Nodes: []NodeRef{by}, Roster: y.Home}}
}

// goesOn reports whether the node is a member that has not yielded.
func (a *Answer) goesOn() bool { return a.Member != (Hash{}) && a.Yields == (Hash{}) }

// end is the last entry of the node's log. An older build tells only what it has applied.
func (a *Answer) end() uint64 { return max(a.End, a.Applied) }

// side returns a cluster with the longest log of its members that answered. So a member that lags
// decides like the others.
func (d *decision) side(home Hash) side {
	x := side{home: home}
	if home == d.home() {
		x.took = d.s.TookOver
		if d.s.Member {
			x.end = d.v.End.Index
		}
	}
	for i := range d.v.Nodes {
		if a := d.fresh(i); a != nil && a.Member == home {
			x.end = max(x.end, a.end())
			if len(a.TookOver) > 0 {
				x.took = a.TookOver
			}
		}
	}
	return x
}

// rival reports whether a take-over relates the node's cluster to this node's, and which one stays.
func (d *decision) rival(a *Answer) (related, weStay bool) {
	if a.Member == (Hash{}) || a.Member == d.home() || len(a.TookOver) == 0 && len(d.s.TookOver) == 0 {
		return false, false
	}
	weStay, related = contest(d.side(d.home()), d.side(a.Member))
	return related, weStay
}

// winner returns a member of a cluster that this node must give way to, or nil. It never returns
// a node that has yielded itself: then both sides would be stopped.
func (d *decision) winner() *Answer {
	var best *Answer
	for i := range d.v.Nodes {
		a := d.fresh(i)
		if a == nil || !a.goesOn() {
			continue
		}
		related, weStay := d.rival(a)
		if related && !d.s.Member {
			weStay = !d.follows(a, weStay)
		}
		if related && !weStay && (best == nil || a.end() > best.end()) {
			best = a
		}
	}
	return best
}

// follows reports whether a node without a full copy moves to the cluster of a. Otherwise it would
// wait for ever for a cluster that is gone. While a member of its own cluster goes on, the contest
// decides. Without one it follows a take-over at once. It goes to any other related cluster only
// once its own has yielded or is long silent, since a restart must not bring old data back.
func (d *decision) follows(a *Answer, weStay bool) bool {
	yielded, silent := false, true
	for i := range d.v.Nodes {
		switch o := d.fresh(i); {
		case o == nil:
			silent = silent && d.v.Nodes[i].Silent
		case o.Member != d.home():
		case o.goesOn():
			return !weStay
		default:
			yielded = true
		}
	}
	return yielded || silent || d.side(a.Member).record(d.home()) >= 0
}

// covered reports whether this node may join the cluster of a without a person: that cluster took
// over from this one, and lacks at most the last moments, which a person has given up. A cluster
// that still has a leader has run on, so a person must hear of it.
func (d *decision) covered(a *Answer) bool {
	x := d.side(a.Member)
	at := x.record(d.home())
	return at >= 0 && !d.v.Leads && d.leader() == nil && x.took[at].covers(d.s.EtcdCluster, d.v.End, d.v.Runs)
}

// released reports whether this node yielded to a node that has since given way to this node's
// cluster. If both yielded at the same moment, the contest releases only one of them.
func (d *decision) released() bool {
	for i := range d.v.Nodes {
		if a := d.fresh(i); a != nil && a.ID == d.s.Yields.By {
			_, weStay := d.rival(a)
			return a.Home == d.home() || a.Yields == d.home() && weStay
		}
	}
	return false
}

// inherit returns the take-overs of the cluster that this node is in after the plan, if the node
// does not have that list yet. Each node needs it: a box that was off for two take-overs may meet
// any of them.
func (d *decision) inherit() []TookOver {
	home := d.plan.Home
	if home == (Hash{}) {
		home = d.s.Home
	}
	if home == (Hash{}) {
		return nil
	}
	for i := range d.v.Nodes {
		if a := d.answer(i); a != nil && a.Member == home && len(a.TookOver) > 0 {
			return a.TookOver
		}
	}
	return nil
}

// AsksFirst reports whether a node with data must hear the other members before its own starts.
// They may have taken over while it was off, and it would serve old data until it met them. That
// concerns a node with the only vote. With JoinOnly it concerns every node, since a take-over is then
// allowed although the lost voters are a majority. list and end come from the node's data.
func AsksFirst(s State, o Own, list []ListEntry, end Position) bool {
	switch {
	case !s.Member || s.Yields != nil:
		return false
	case len(list) < 2: // a lost box may have overruled this one, unless the take-over was a moment ago
		return len(s.TookOver) > 0 && end.Index > 1
	}
	return o.JoinOnly || !slices.ContainsFunc(list, func(e ListEntry) bool { return !e.Learner && e.Node != s.ID })
}

// Unheard returns the members of list for which a node that [AsksFirst] still waits. It returns none
// once a cluster answers that a take-over relates to the node's own.
func Unheard(s State, v View, list []ListEntry) []NodeRef {
	g := governing{decision: decision{s: &s, v: &v}}
	for i := range v.Nodes {
		if a := g.fresh(i); a != nil && a.goesOn() {
			if related, _ := g.rival(a); related {
				return nil
			}
		}
	}
	var missing []NodeRef
	for _, e := range list {
		if e.Node != s.ID && g.of(e.Node) == nil {
			missing = append(missing, g.known(e.Node))
		}
	}
	return missing
}

// known names a node by its last answer, or else by the state file.
func (g *governing) known(id string) NodeRef {
	r := g.ref(id)
	r.Name = cmp.Or(g.name(id), r.Name)
	if y := g.s.Yields; y != nil && y.By == id {
		r.Name = cmp.Or(r.Name, y.Name)
	}
	return r
}

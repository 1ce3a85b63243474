package rules

import (
	"cmp"
	"slices"
)

// overtaken decides for a node that meets another cluster after a take-over, in which an operator lets one node go on
// alone as a new cluster. One of the two clusters must stop, usually the one that has written less since the take-over
// (see contest). A node of that cluster joins the other cluster automatically if it has no data to lose. Otherwise it
// stops until an operator chooses. overtaken returns an empty Kind if the node continues as before.
func (d *decision) overtaken() (Kind, []Reason) {
	s := d.s
	if !s.Started && s.Home == (Hash{}) { // a node without a cluster has nothing to give up
		return "", nil
	}
	winner := d.winner()
	switch by, out := d.shutOut(); {
	case out && s.Yields == nil:
		d.plan.Overtaken = true
		return Blocked, []Reason{{Code: "taken-over-secret", Nodes: []NodeRef{by}}}
	case s.Yields != nil && s.Yields.Member != 0 && winner == nil: // it stopped for a log of its own cluster, so the method history decides
		return "", nil
	case s.Yields != nil && winner == nil && d.released():
		d.plan.released = true
		return "", nil
	case s.Yields != nil && s.Yields.Member == 0: // a take-over ends any dispute about the logs
		return d.yield(s.Yields)
	case winner == nil:
		return "", nil
	case !s.Member || d.covered(winner):
		d.plan.Home, d.plan.Overtaken = winner.Member, true
		d.plan.Unshared = d.unshared(winner)
		return Expel, []Reason{{Code: "replaced", Nodes: []NodeRef{d.ref(winner.ID)}}}
	}
	return d.yield(&Yield{Home: winner.Member, By: winner.ID, Name: winner.Name})
}

// shutOut returns a node that took over from this node's cluster, and then dropped the secret that this node still has.
// The two nodes cannot compare their logs, so this node stops, however much it has written. A changed secret alone
// stops no node: without a take-over there is only one cluster. Only a holder of this node's secret can sign the
// evidence, so a machine that was itself shut out cannot stop this node.
func (d *decision) shutOut() (by NodeRef, ok bool) {
	for _, n := range d.v.Nodes {
		if d.s.Member && slices.Contains(n.Clash.TookOver, d.s.Cluster().Short()) {
			by = NodeRef{ID: n.ID, Addr: n.Addr}
			if at, known := Find(d.s.Peers, n.ID); known {
				by.Name = d.s.Peers[at].Name
			}
			return by, true
		}
	}
	return by, false
}

// unshared counts the entries that only this node has, after another machine has forced a new cluster from its own log
// (peer take-over). The answer a comes from that cluster. If this node's log ends in an earlier term than the other
// machine's did, this node's extra entries were never committed, and the result is 0.
func (d *decision) unshared(a *Answer) uint64 {
	t, ok := d.takeOverBy(a)
	if !d.s.Member || !ok || d.v.End.Term < t.Term {
		return 0
	}
	return d.v.End.Index - min(d.v.End.Index, t.Index)
}

// takeOverBy returns the record of how the answering node's cluster took over from this node's cluster.
//
// A person's choice between two logs leaves two records in a row. The first describes the chosen log, and applies to
// the nodes on that side. The second overrules all other nodes.
func (d *decision) takeOverBy(a *Answer) (TookOver, bool) {
	x := d.side(a.Member)
	at := x.record(d.home())
	switch {
	case at < 0:
		return TookOver{}, false
	case at > 0 && d.onChosenSide(x.took[at-1]):
		return x.took[at-1], true
	}
	return x.took[at], true
}

// onChosenSide is for members whose logs have diverged into two sides, of which an operator has chosen one by
// `peer take-over`. t is the record of that choice. onChosenSide reports whether this node is on the chosen side. For
// that, this node and the chosen node must have stopped because of the same third member. If this node has writes that
// the third member lacks, its log must also end in the same term as the chosen log.
func (d *decision) onChosenSide(t TookOver) bool {
	y := d.s.Yields
	if y == nil || y.Member == 0 {
		return false
	}
	sameStop := t.Home == y.Home && t.Against == y.Member
	return sameStop && (y.Ours == 0 || d.v.End.Term == t.Term)
}

func (d *decision) yield(y *Yield) (Kind, []Reason) {
	d.plan.yields, d.plan.Overtaken = y, true
	// Drop the notice "foreign-cluster": its advice differs from the advice of "taken-over".
	d.plan.Notices = slices.DeleteFunc(d.plan.Notices, func(r Reason) bool { return r.Code == "foreign-cluster" })
	return Blocked, []Reason{d.yielded(y)}
}

// goesOn reports whether the node is a member, and has not stopped in favour of another machine's data.
func (a *Answer) goesOn() bool { return a.Member != (Hash{}) && a.Yields == (Hash{}) }

// end returns the index of the node's last log entry. An older build reports only its applied index.
func (a *Answer) end() uint64 { return max(a.End, a.Applied) }

// side describes the cluster that home identifies, as input for contest. It uses the longest log
// among the members that answered, so a lagging member decides like the others.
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

// rival reports whether the answering node's cluster and this node's are related by `peer take-over`: one came from the
// other, or both from a third. If so, weStay says whether this node's cluster wins.
func (d *decision) rival(a *Answer) (related, weStay bool) {
	if a.Member == (Hash{}) || a.Member == d.home() || len(a.TookOver) == 0 && len(d.s.TookOver) == 0 {
		return false, false
	}
	weStay, related = contest(d.side(d.home()), d.side(a.Member))
	return related, weStay
}

// winner returns a member of a cluster that this node must give way to, or nil. It never returns a node that has itself
// stopped in favour of other data, because then both sides would be stopped.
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

// follows reports whether a node without a full copy of the data moves to the cluster of the answer
// a. If such a node never moved, it could wait for ever for a cluster that is gone. While a member of
// the node's current cluster answers and has not yielded, the result of contest (weStay) decides.
// Without such a member, the node moves at once to a cluster that took over from its cluster. It
// moves to any other related cluster only after its current cluster has yielded or has long been
// silent, because a mere restart of the current cluster must not send the node to a cluster with old
// data.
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

// covered reports whether this node may join the cluster of the answer a without an operator's
// decision. That cluster must have taken over from this node's cluster. That cluster may lack only
// the last few entries of this node's log, which the operator gave up with the take-over. If this
// node's cluster still has a leader, it has kept running, so an operator must decide.
func (d *decision) covered(a *Answer) bool {
	t, ok := d.takeOverBy(a)
	hasOtherWrites := d.s.Yields != nil && d.s.Yields.Ours > 0 && !d.onChosenSide(t)
	if !ok || hasOtherWrites {
		return false
	}
	return !d.hasLeader() && t.covers(d.s.EtcdCluster, d.v.End, d.v.Runs)
}

// released reports whether this node may run again, because the node that it stopped for has since given way to this
// node's cluster. If each node stopped for the other at the same moment, only the winner of contest is released.
func (d *decision) released() bool {
	for i := range d.v.Nodes {
		if a := d.fresh(i); a != nil && a.ID == d.s.Yields.By {
			_, weStay := d.rival(a)
			return a.Home == d.home() || a.Yields == d.home() && weStay
		}
	}
	return false
}

// inherit returns the list of take-overs of the cluster that this node is in after the plan, or nil
// if no answer has it. Every node must store that list: a machine that was off during two take-overs
// may meet any node of the cluster.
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

// AsksFirst reports whether a node with data must ask the other members before it starts its local member. Another node
// may have taken over while this node was off. This node would then serve stale data until it heard of the take-over.
// That can happen to a node that is the only voter. With JoinOnly it can happen to every node, because a take-over is
// then allowed even if the lost voters are a majority. The parameters list and end are the member list and the last log
// entry on the node's disk.
func AsksFirst(s State, o Own, list []ListEntry, end Position) bool {
	switch {
	case !s.Member || s.Yields != nil:
		return false
	// This node is alone. If it took over, a lost machine may have overruled it since, unless the
	// take-over has only just happened.
	case len(list) < 2:
		return len(s.TookOver) > 0 && end.Index > 1
	}
	return o.JoinOnly || !slices.ContainsFunc(list, func(e ListEntry) bool { return !e.Learner && e.Node != s.ID })
}

// Unheard returns the members of list that have not answered yet; the node waits for them if
// [AsksFirst] is true. Unheard returns nil as soon as a member of a related cluster answers. Two
// clusters are related if a take-over links them.
func Unheard(s State, v View, list []ListEntry) []NodeRef {
	g := governing{decision: decision{s: &s, v: &v}}
	if _, out := g.shutOut(); out {
		return nil
	}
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

// known returns a NodeRef with the node's name from its last answer, or else from the state file.
func (g *governing) known(id string) NodeRef {
	r := g.ref(id)
	r.Name = cmp.Or(g.name(id), r.Name)
	if y := g.s.Yields; y != nil && y.By == id {
		r.Name = cmp.Or(r.Name, y.Name)
	}
	return r
}

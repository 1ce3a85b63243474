package rules

import (
	"cmp"
	"slices"
)

// This file decides what happens when two clusters meet after a take-over. In a take-over (`peer take-over`), an
// operator declares other nodes lost, and one node continues alone with its data, as a new cluster. The old cluster may
// return later, and then one of the two clusters must stop.
//
// A node "yields" when it stops its etcd member in favour of another machine's data. State.Yields records that stop on
// disk. A node's "home" is the hash that identifies its cluster. In the methods, d.s is this node's saved state, and
// d.v is what it sees in this round of requests, including the answers of the other nodes.

// overtaken decides for a node that meets another cluster after a take-over. The old cluster must stop, unless it has
// written far more than the new cluster since the take-over (see contest). A node of the losing cluster joins the
// winning cluster automatically if it has no data to lose. Otherwise the node stops until an operator chooses whose
// data to keep. overtaken returns an empty Kind if the node continues as before.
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
	case s.Yields != nil && s.Yields.Member != 0 && winner == nil:
		// The node has stopped because of the log of a member of its own cluster. The method history handles that.
		return "", nil
	case s.Yields != nil && winner == nil && d.released():
		d.plan.released = true
		return "", nil
	case s.Yields != nil && s.Yields.Member == 0: // it has yielded to another cluster, and stays stopped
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

// shutOut returns a node that took over from this node's cluster, and then replaced the shared secret that this node
// still uses. Without a common secret the two nodes cannot compare their logs, so this node stops, however much it has
// written. A changed secret without a take-over stops no node, because there is still only one cluster.
//
// The other node must sign its claim of a take-over with this node's secret. So a machine that has only an older secret
// cannot stop this node.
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

// unshared returns how many entries at the end of this node's log were lost in a take-over. The answer a comes from the
// cluster that took over. If this node's log ends in an earlier term than the log of the node that took over, this
// node's extra entries were never committed, and the result is 0.
func (d *decision) unshared(a *Answer) uint64 {
	t, ok := d.takeOverBy(a)
	if !d.s.Member || !ok || d.v.End.Term < t.Term {
		return 0
	}
	return d.v.End.Index - min(d.v.End.Index, t.Index)
}

// takeOverBy returns the record of how the answering node's cluster took over from this node's cluster.
//
// There can be two such records in a row. That happens if the logs of one cluster had diverged, and an operator has
// chosen one of them. The first record describes the chosen log, and is returned if this node is on the chosen side.
// The second record is marked Overruled, and is returned for all other nodes.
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

// onChosenSide is for a cluster whose logs have diverged into two sides. An operator has chosen one side by running
// `peer take-over` on one of its nodes, and t is the record of that take-over. onChosenSide reports whether this node
// is on the chosen side.
//
// It is if this node and the chosen node have both stopped because of the log of the same third member. If this node
// has writes that the third member lacks, its log must also end in the same term as the chosen node's log.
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

// side describes the cluster with the hash home, as input for contest. It uses the longest log among the members that
// answered, so a lagging member reaches the same decision as the other members.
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

// rival reports whether the answering node's cluster and this node's cluster are related: one took over from the other,
// or both took over from a third cluster. If they are related, weStay says whether this node's cluster keeps running.
func (d *decision) rival(a *Answer) (related, weStay bool) {
	if a.Member == (Hash{}) || a.Member == d.home() || len(a.TookOver) == 0 && len(d.s.TookOver) == 0 {
		return false, false
	}
	weStay, related = contest(d.side(d.home()), d.side(a.Member))
	return related, weStay
}

// winner returns the answer of a member of a cluster to which this node must yield, or nil. It ignores nodes that have
// yielded themselves. Without that, both clusters could end up stopped.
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

// follows reports whether this node, which has no full copy of the data, switches to the cluster of the answer a.
// Without this rule, the node could wait for ever to join a cluster that is gone. The parameter weStay says whether the
// node's current cluster wins against that other cluster.
//
//   - If a member of the current cluster answers and has not yielded, the node switches only if weStay is false.
//   - Otherwise, if the other cluster took over from the current cluster, the node switches at once.
//   - Otherwise the node switches only if a member of the current cluster has yielded, or if all nodes that do not
//     answer have long been silent. A mere restart of the current cluster must not send the node to a cluster with old
//     data.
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

// covered reports whether this node may give up its data and join the cluster of the answer a without asking an
// operator. All of these conditions must hold:
//
//   - The other cluster has taken over from this node's cluster.
//   - The other cluster lacks at most the last few entries of this node's log. The operator accepted that loss by
//     ordering the take-over.
//   - This node's cluster has no leader. A cluster with a leader has kept running, so an operator must decide.
func (d *decision) covered(a *Answer) bool {
	t, ok := d.takeOverBy(a)
	hasOtherWrites := d.s.Yields != nil && d.s.Yields.Ours > 0 && !d.onChosenSide(t)
	if !ok || hasOtherWrites {
		return false
	}
	return !d.hasLeader() && t.covers(d.s.EtcdCluster, d.v.End, d.v.Runs)
}

// released reports whether this node, which has yielded, may run again. It may if the node that made it stop has since
// switched to this node's cluster. The two nodes may also have yielded to each other at the same moment. Then only the
// node whose cluster wins (see contest) runs again.
func (d *decision) released() bool {
	for i := range d.v.Nodes {
		if a := d.fresh(i); a != nil && a.ID == d.s.Yields.By {
			_, weStay := d.rival(a)
			return a.Home == d.home() || a.Yields == d.home() && weStay
		}
	}
	return false
}

// inherit returns the list of past take-overs that this node must store. It is the list of the cluster that the node
// belongs to once the plan is carried out. The result is nil if no member of that cluster has reported such a list.
//
// Every node stores the whole list. A machine that was off during two take-overs may meet any node of the cluster, and
// needs the list to see that its own cluster was replaced.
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
// may have taken over while this node was off. Without asking, this node could serve stale data until it heard of the
// take-over.
//
// The only voter of a cluster must ask, because it is a quorum by itself. With [Own.JoinOnly] every node must ask. That
// setting allows a take-over that declares several voters lost, and these voters could return together as a quorum.
//
// The parameters list and end are the member list and the last log entry on the node's disk.
func AsksFirst(s State, o Own, list []ListEntry, end Position) bool {
	switch {
	case !s.Member || s.Yields != nil:
		return false
	// This node is the only member. If it once took over, an operator may since have chosen the data of a returned
	// machine instead, so the node asks. It need not ask directly after its take-over, while its new log has at most
	// one entry.
	case len(list) < 2:
		return len(s.TookOver) > 0 && end.Index > 1
	}
	return o.JoinOnly || !slices.ContainsFunc(list, func(e ListEntry) bool { return !e.Learner && e.Node != s.ID })
}

// Unheard returns the members of list that have not answered in this round. The node waits for them if [AsksFirst] is
// true. Unheard returns nil as soon as the node hears from another cluster that a take-over links to its own, because
// the node then knows enough to decide.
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

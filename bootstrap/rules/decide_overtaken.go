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

// decideOvertaken returns what this node does when it meets another cluster after a take-over. Normally the old cluster
// stops. But if the old cluster has written far more since the take-over, the new cluster stops (see contest).
//
// A node of the losing cluster stops until an operator chooses whose data to keep. In two cases it joins the winning
// cluster automatically instead: it has no data, or the operator has already accepted the loss of its extra writes (see
// d.covered). The returned Kind is empty if the node continues as before.
func (d *decision) decideOvertaken() (Kind, []Reason) {
	s := d.state
	if !s.Started && s.Home == (Hash{}) { // a node without a cluster has nothing to give up
		return "", nil
	}
	winner := d.findWinner()
	switch by, out := d.takenOverWithNewSecret(); {
	case out && s.Yields == nil:
		d.plan.Overtaken = true
		return Blocked, []Reason{{Code: "taken-over-secret", Nodes: []NodeRef{by}}}
	case s.Yields != nil && s.Yields.Member != 0 && winner == nil:
		// This node has stopped in favour of another member of the same cluster, because this node lacks some of that
		// member's writes. The method d.history handles that case.
		return "", nil
	case s.Yields != nil && winner == nil && d.canEndYield():
		d.plan.released = true
		return "", nil
	case s.Yields != nil && s.Yields.Member == 0: // this node has stopped in favour of another cluster, and stays so
		return d.yield(s.Yields)
	case winner == nil:
		return "", nil
	case !s.Member || d.canJoinUnattended(winner):
		d.plan.Home, d.plan.Overtaken = winner.Member, true
		d.plan.Unshared = d.unsharedEntries(winner)
		return Expel, []Reason{{Code: "replaced", Nodes: []NodeRef{d.ref(winner.ID)}}}
	}
	return d.yield(&Yield{Home: winner.Member, By: winner.ID, Name: winner.Name})
}

// takenOverWithNewSecret reports whether another node has replaced this node's cluster by `peer take-over`, and has then changed the
// shared secret. Normally the two clusters would compare their logs to decide which cluster stops. With different
// secrets they cannot compare, so this node stops, however much it has written. A changed secret without a take-over
// stops no node, because there is still only one cluster.
//
// This node learns of the take-over from a notice. The other node has signed that notice with the old secret, before it
// dropped that secret. A notice counts only if it was signed with this node's current secret. So a machine that knows
// only an even older secret cannot stop this node.
func (d *decision) takenOverWithNewSecret() (by NodeRef, ok bool) {
	for _, n := range d.view.Nodes {
		if d.state.Member && slices.Contains(n.Clash.TookOver, d.state.Cluster().Short()) {
			by = NodeRef{ID: n.ID, Addr: n.Addr}
			if at, known := Find(d.state.Peers, n.ID); known {
				by.Name = d.state.Peers[at].Name
			}
			return by, true
		}
	}
	return by, false
}

// unsharedEntries returns how many entries at the end of this node's log are missing in the cluster that a take-over has
// created. The parameter a is an answer from that cluster. The result is 0 if this node's last term is older than the
// last term of the node that took over, because this node's extra entries were then never committed.
func (d *decision) unsharedEntries(a *Answer) uint64 {
	t, ok := d.takeOverRecord(a)
	if !d.state.Member || !ok || d.view.End.Term < t.Term {
		return 0
	}
	return d.view.End.Index - min(d.view.End.Index, t.Index)
}

// takeOverRecord returns the record of the take-over in which the answering node's cluster replaced this node's cluster.
//
// If the members' logs had diverged, one take-over leaves two records for this node's cluster. The first record
// describes the log that the operator has chosen. The second record has Overruled set: it says that the operator has
// rejected the other logs. takeOverRecord returns the first record if this node is on the chosen side (see onChosenSide),
// and the second record otherwise.
func (d *decision) takeOverRecord(a *Answer) (TookOver, bool) {
	x := d.sideOf(a.Member)
	at := x.findTakeOver(d.home())
	switch {
	case at < 0:
		return TookOver{}, false
	case at > 0 && d.onChosenSide(x.takeOvers[at-1]):
		return x.takeOvers[at-1], true
	}
	return x.takeOvers[at], true
}

// onChosenSide reports whether this node is on the side that an operator has chosen after the members' logs diverged.
// The operator chooses a side by running `peer take-over` on one node of that side, the "chosen node". The parameter t
// is the record of that take-over.
//
// Before the take-over, the chosen node had stopped in favour of a member M of the other side (t.Against). This node is
// on the chosen side if it has also stopped in favour of M, and one of these conditions holds:
//   - This node only lags behind M: it has no writes that M lacks.
//   - This node's log ends in the same term as the chosen node's log, which is taken as proof that they agree.
func (d *decision) onChosenSide(t TookOver) bool {
	y := d.state.Yields
	if y == nil || y.Member == 0 {
		return false
	}
	sameStop := t.Home == y.Home && t.Against == y.Member
	return sameStop && (y.Ours == 0 || d.view.End.Term == t.Term)
}

func (d *decision) yield(y *Yield) (Kind, []Reason) {
	d.plan.yields, d.plan.Overtaken = y, true
	// Drop the warning "foreign-cluster". Its advice would conflict with the advice of the Reason returned below.
	d.plan.Notices = slices.DeleteFunc(d.plan.Notices, func(r Reason) bool { return r.Code == "foreign-cluster" })
	return Blocked, []Reason{d.explainYield(y)}
}

// isActiveMember reports whether the node is a member, and has not stopped in favour of another machine's data.
func (a *Answer) isActiveMember() bool { return a.Member != (Hash{}) && a.Yields == (Hash{}) }

// lastIndex returns the index of the node's last log entry. An older build reports only its applied index.
func (a *Answer) lastIndex() uint64 { return max(a.End, a.Applied) }

// sideOf returns a description of the cluster with the hash home. The function contest compares two such descriptions to
// decide which cluster keeps running. All members should reach the same decision, even those that lag. So the
// description uses the highest log index that any member of the cluster reports.
func (d *decision) sideOf(home Hash) side {
	x := side{home: home}
	if home == d.home() {
		x.takeOvers = d.state.TookOver
		if d.state.Member {
			x.add(d.view.End.Index, isIntact(d.plan.Damage, d.view.Salvage))
		}
	}
	for i := range d.view.Nodes {
		if a := d.freshAnswer(i); a != nil && a.Member == home {
			x.add(a.lastIndex(), isIntact(a.Damage, a.Salvage))
			if len(a.TookOver) > 0 {
				x.takeOvers = a.TookOver
			}
		}
	}
	return x
}

// isIntact reports whether a member's data has no known damage. If a log has lost its last entries, the node reports
// that at once in [Answer.Salvage]. It sets [Answer.Damage] only later, when the member's start has failed.
func isIntact(damage string, salvage bool) bool { return damage == "" && !salvage }

// compareCluster reports whether the answering node's cluster and this node's cluster are related: one took over from the other,
// or both took over from a third cluster. If they are related, weStay says whether this node's cluster keeps running.
func (d *decision) compareCluster(a *Answer) (related, weWin bool) {
	if a.Member == (Hash{}) || a.Member == d.home() || (len(a.TookOver) == 0 && len(d.state.TookOver) == 0) {
		return false, false
	}
	weWin, related = pickWinner(d.sideOf(d.home()), d.sideOf(a.Member))
	return related, weWin
}

// findWinner returns an answer from a rival cluster in whose favour this node must stop, or nil. It ignores nodes that have
// themselves stopped in favour of other data. Otherwise each of two clusters could stop in favour of the other.
func (d *decision) findWinner() *Answer {
	var best *Answer
	for i := range d.view.Nodes {
		a := d.freshAnswer(i)
		if a == nil || !a.isActiveMember() {
			continue
		}
		related, weWin := d.compareCluster(a)
		if related && !d.state.Member {
			weWin = !d.shouldSwitchTo(a, weWin)
		}
		if related && !weWin && (best == nil || a.lastIndex() > best.lastIndex()) {
			best = a
		}
	}
	return best
}

// shouldSwitchTo reports whether this node switches from its current cluster to the answering node's cluster. The rule applies
// only to a node that has no full copy of the data. Without the rule, such a node could wait for ever to join a cluster
// that is gone. A member has "yielded" if it has stopped in favour of another machine's data.
//
//   - If a member of the current cluster answers and has not yielded, the node switches only if weStay is false.
//     That parameter says whether the current cluster wins against the other cluster (see contest).
//   - Otherwise, if the other cluster took over from the current cluster, the node switches at once.
//   - Otherwise the node waits until a member of the current cluster has yielded, or until each unreachable node has
//     been silent for 60 s. Without that wait, a mere restart of the current cluster could send the node to a cluster
//     with old data.
func (d *decision) shouldSwitchTo(a *Answer, weWin bool) bool {
	yielded, silent := false, true
	for i := range d.view.Nodes {
		switch o := d.freshAnswer(i); {
		case o == nil:
			silent = silent && d.view.Nodes[i].Silent
		case o.Member != d.home():
		case o.isActiveMember():
			return !weWin
		default:
			yielded = true
		}
	}
	return yielded || silent || d.sideOf(a.Member).findTakeOver(d.home()) >= 0
}

// canJoinUnattended reports whether this node may give up its data and join the answering node's cluster without asking an
// operator. All of these conditions must hold:
//
//   - The other cluster has taken over from this node's cluster.
//   - The other cluster lacks at most 100 (maxUnsharedEntries) committed entries of this node's log. The operator accepted
//     that loss by ordering the take-over.
//   - If this node has stopped because its log conflicts with another member's log, the operator must have chosen
//     this node's side of the conflict (see onChosenSide).
//   - This node's cluster has no leader. A cluster with a leader has kept running, so an operator must decide.
func (d *decision) canJoinUnattended(a *Answer) bool {
	t, ok := d.takeOverRecord(a)
	hasOtherWrites := d.state.Yields != nil && d.state.Yields.Ours > 0 && !d.onChosenSide(t)
	if !ok || hasOtherWrites {
		return false
	}
	return !d.hasLeader() && t.covers(d.state.EtcdCluster, d.view.End, d.view.Runs)
}

// canEndYield reports whether this node may run again after it has stopped in favour of another node's data. It may in two
// cases:
//   - The other node has since switched to this node's cluster.
//   - Both nodes stopped at the same moment, each in favour of the other, and this node's cluster wins (see contest).
func (d *decision) canEndYield() bool {
	for i := range d.view.Nodes {
		if a := d.freshAnswer(i); a != nil && a.ID == d.state.Yields.By {
			_, weWin := d.compareCluster(a)
			return a.Home == d.home() || (a.Yields == d.home() && weWin)
		}
	}
	return false
}

// inheritedTakeOvers returns the list of past take-overs that led to this node's cluster, for the node to store. If d.plan moves
// the node to another cluster, the list is that cluster's. The result is nil if no member has reported such a list.
//
// Every node stores the whole list. A machine that was off during two take-overs may meet any node of the cluster, and
// needs the list to see that its own cluster was replaced.
func (d *decision) inheritedTakeOvers() []TookOver {
	home := d.plan.Home
	if home == (Hash{}) {
		home = d.state.Home
	}
	if home == (Hash{}) {
		return nil
	}
	for i := range d.view.Nodes {
		if a := d.lastAnswer(i); a != nil && a.Member == home && len(a.TookOver) > 0 {
			return a.TookOver
		}
	}
	return nil
}

// AsksFirst reports whether a node with data must ask the other members before it starts its local member. Another node
// may have taken over while this node was off. Without asking, this node could serve stale data until it heard of the
// take-over.
//
// A node must ask if it is the only voter of its cluster, because it is then a quorum by itself.
//
// A node must also ask if the setting [Own.JoinOnly] is on. Only with that setting may an operator declare several
// voters lost in one take-over. Those voters could return together and form a quorum.
//
// The parameters list and end are the member list and the last log entry on the node's disk.
func AsksFirst(s State, o Own, list []ListEntry, end Position) bool {
	switch {
	case !s.Member || s.Yields != nil:
		return false
	// This node is the only member. It asks only if a take-over created its cluster. A machine that was declared lost
	// in that take-over may have returned, and an operator may have chosen that machine's data instead. The node does
	// not ask directly after the take-over, when the new log has at most one entry.
	case len(list) < 2:
		return len(s.TookOver) > 0 && end.Index > 1
	}
	return o.JoinOnly || !slices.ContainsFunc(list, func(e ListEntry) bool { return !e.Learner && e.Node != s.ID })
}

// Unheard returns the other members that have not answered in this round. The parameter list is the member list. If
// [AsksFirst] is true, the node waits for these members to answer before it starts its own member.
//
// Unheard returns nil as soon as this node hears from a related cluster, because the node then knows enough to decide.
// Two clusters are related if one took over from the other, or if both took over from a third cluster.
func Unheard(s State, v View, list []ListEntry) []NodeRef {
	g := governor{decision: decision{state: &s, view: &v}}
	if _, out := g.takenOverWithNewSecret(); out {
		return nil
	}
	for i := range v.Nodes {
		if a := g.freshAnswer(i); a != nil && a.isActiveMember() {
			if related, _ := g.compareCluster(a); related {
				return nil
			}
		}
	}
	var missing []NodeRef
	for _, e := range list {
		if e.Node != s.ID && g.nodeAnswer(e.Node) == nil {
			missing = append(missing, g.namedRef(e.Node))
		}
	}
	return missing
}

// namedRef returns a NodeRef with the node's name from its last answer, or else from the state file.
func (g *governor) namedRef(id string) NodeRef {
	r := g.ref(id)
	r.Name = cmp.Or(g.nodeName(id), r.Name)
	if y := g.state.Yields; y != nil && y.By == id {
		r.Name = cmp.Or(r.Name, y.Name)
	}
	return r
}

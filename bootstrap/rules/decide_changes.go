package rules

import "slices"

// This file has the rules by which a node joins or leaves a cluster that exists. It uses these words:
//   - The founders are a cluster's first voters. Each has pledged (promised) to form only that cluster. Any other node
//     must be admitted by the leader, as a learner.
//   - A hash identifies a cluster. State.Home is the cluster that this node has joined, or wants to join.
//   - State.Started says that this node may have started its etcd member. State.Member says that the member has been
//     part of a quorum.

// decideMembership decides for a node whose cluster exists: the node was admitted, wants to be admitted,
// or was removed from the member list. For any other node it returns an empty Kind, and the
// rules for forming a cluster apply.
func (d *decision) decideMembership() (Kind, []Reason) {
	s, v := d.state, d.view
	switch {
	case s.Home != (Hash{}) && s.Discard && v.Data != DataNone:
		// The process died after it left the cluster, and before it moved the member directory aside.
		return Expel, nil
	case s.Started && (v.Removed || d.removedBeforeQuorum() || d.removedWhileJoining()):
		return Expel, []Reason{{Code: "removed", Roster: d.home()}}
	case s.Left && !s.Started:
		return Wait, []Reason{{Code: "left", Roster: d.home()}}
	case s.Home != (Hash{}):
		return d.decideJoin()
	case s.Started:
		return "", nil
	}
	return d.decideLateStart()
}

// home returns this node's cluster, or the cluster that it wants to join.
func (d *decision) home() Hash {
	if d.state.Home != (Hash{}) {
		return d.state.Home
	}
	return d.pledgeHash
}

// decideJoin decides for a node that a cluster has admitted, or that waits to be admitted.
func (d *decision) decideJoin() (Kind, []Reason) {
	s, v := d.state, d.view
	d.plan.Home, d.plan.Evidence = s.Home, s.Evidence
	switch {
	case s.Member: // no need to check the data: d.blocked has already caught a member without data
		return Restart, nil
	case s.Started && v.Data == DataWhole && v.Ready:
		d.plan.etcdCluster, d.plan.etcdMember = v.EtcdCluster, v.EtcdMember
		return Settle, nil
	case s.Started && v.Data == DataWhole:
		return Restart, []Reason{{Code: "copying", Roster: s.Home}}
	case s.Started && v.Data == DataNone && !v.Refused:
		// The member directory is gone, or was never made. The member may have voted, and an empty member would not
		// remember that vote. So this raft ID must not be used again.
		return Expel, []Reason{{Code: "id-spent", Roster: s.Home}}
	}
	minID := s.RaftID + 1
	if s.Started { // etcd's first start failed before it sent any message, so the same raft ID is safe to use again
		minID = s.RaftID
	}
	if a := d.findAdmission(minID); a != nil && !d.lacksSpace() {
		e, _ := a.entry(s.ID)
		d.plan.ID, d.plan.List = e.ID, a.List
		return Enter, nil
	}
	if s.Started && d.leader() != nil {
		return Expel, []Reason{{Code: "id-spent", Roster: s.Home}}
	}
	if kind, r := d.decideOrphaned(); kind != "" {
		return kind, r
	}
	return Join, d.explainJoinWait()
}

// findAdmission returns an answer whose member list shows that this node was admitted, or nil. The node joins with that list.
// The list must have this node as a learner, with its current peer URL and a raft ID >= least. A lower ID is unsafe,
// because the node may have voted under that ID.
//
// Any list that meets these conditions is safe. To join faster, the method prefers the answer of a member that knows a
// leader, and then of the member that has applied the most entries.
func (d *decision) findAdmission(minID RaftID) *Answer {
	var best *Answer
	for i := range d.view.Nodes {
		a := d.freshAnswer(i)
		if a == nil || a.Member != d.state.Home {
			continue
		}
		e, on := a.entry(d.state.ID)
		if !on || !e.Learner || e.ID < minID || e.URL != d.view.Advertise.PeerURL {
			continue
		}
		if best == nil || (best.Leader == 0 && a.Leader != 0) || ((best.Leader == 0) == (a.Leader == 0) && a.Applied > best.Applied) {
			best = a
		}
	}
	return best
}

// leader returns the answer of the node whose member is the cluster's raft leader, or nil.
func (d *decision) leader() *Answer {
	var best *Answer
	for i := range d.view.Nodes {
		a := d.freshAnswer(i)
		if a != nil && a.Member == d.home() && a.Runs != 0 && a.Leader == a.Runs && (best == nil || a.Term > best.Term) {
			best = a
		}
	}
	return best
}

// removedBeforeQuorum reports whether this node is a founder (one of its cluster's first voters) and was removed before it was
// ever part of a quorum. Every founder is on the member list from the start, so even a lagging member lists it. One
// member list without this node therefore proves the removal.
func (d *decision) removedBeforeQuorum() bool {
	return !d.state.Member && d.state.RaftID == 0 && d.state.Home == (Hash{}) && d.state.Pledge != nil && d.founderRemoved()
}

// removedWhileJoining reports whether the cluster admitted this node, and removed it again before the node had received the data.
// raft never reports such a removal: the local log is still empty, so the local member knows no other member, and the
// leader no longer contacts it. So this method looks for the node on the member list in the leader's answer. That list
// can be outdated, so the node counts as removed only if no other member lists it either.
func (d *decision) removedWhileJoining() bool {
	if d.state.RaftID == 0 || d.state.Member || d.view.Ready || d.view.Data == DataNone {
		return false
	}
	lists := func(a *Answer) bool {
		e, on := a.entry(d.state.ID)
		return on && e.ID == d.state.RaftID
	}
	for i := range d.view.Nodes {
		if a := d.freshAnswer(i); a != nil && a.Member == d.state.Home && lists(a) {
			return false
		}
	}
	lead := d.leader()
	return lead != nil && len(lead.List) > 0
}

// founderRemoved reports whether any member of this node's cluster no longer lists this node. It is called only if this node
// is one of the cluster's first voters.
func (d *decision) founderRemoved() bool {
	for i := range d.view.Nodes {
		if a := d.freshAnswer(i); a != nil && a.Member == d.pledgeHash && len(a.List) > 0 {
			if _, on := a.entry(d.state.ID); !on {
				return true
			}
		}
	}
	return false
}

// decideLateStart returns the next step for a node that never started a member and hears of an existing cluster. There are two
// cases:
//   - The node pledged (promised) to form this cluster, but the other voters formed it without the node.
//   - The node is pledged to a different cluster, or to none.
func (d *decision) decideLateStart() (Kind, []Reason) {
	switch {
	case d.plan.Evidence != nil:
		d.plan.Home = d.plan.Evidence.Roster
		switch home, by := d.otherClusters(); {
		case len(by) > 1: // neither cluster yields, so an operator must choose
			return Wait, []Reason{{Code: "two-clusters", Roster: home, Nodes: by}}
		case len(by) == 1:
			d.plan.Home = home
		}
	case d.state.Pledge == nil:
		return "", nil
	case d.founderRemoved():
		d.plan.Home = d.pledgeHash
	case d.listedAsVoter():
		d.plan.Roster = d.state.Pledge
		return Start, nil
	default:
		return "", nil
	}
	return Join, d.explainJoinWait()
}

// otherClusters returns one answering node for each cluster that was seen in this round (by), and the hash of the first such
// cluster (home). It ignores the cluster that this node has pledged to form. It also ignores a node that has stopped
// its member in favour of another machine's data.
func (d *decision) otherClusters() (home Hash, by []NodeRef) {
	var seen []Hash
	for i := range d.view.Nodes {
		if a := d.freshAnswer(i); a != nil && a.isActiveMember() && a.Member != d.pledgeHash && !slices.Contains(seen, a.Member) {
			seen, by = append(seen, a.Member), append(by, d.ref(a.ID))
		}
	}
	if seen != nil {
		home = seen[0]
	}
	return home, by
}

// listedAsVoter reports whether any member of this node's cluster still lists this node as a voter. It is called only if this
// node is one of the cluster's first voters, and has never started its own member.
func (d *decision) listedAsVoter() bool {
	for i := range d.view.Nodes {
		if a := d.freshAnswer(i); a != nil && a.Member == d.pledgeHash {
			if e, on := a.entry(d.state.ID); on && !e.Learner {
				return true
			}
		}
	}
	return false
}

// explainJoinWait returns what a node that wants to join is waiting for, as reasons to show to the operator.
func (d *decision) explainJoinWait() []Reason {
	home := d.plan.Home
	var members, old []NodeRef
	var lead *Answer
	var leaders []string // IDs of the nodes that the members report as their leader; older builds report no leader
	hasLeader := false
	for i := range d.view.Nodes {
		a := d.freshAnswer(i)
		if a == nil || a.Member != home {
			continue
		}
		members = append(members, d.ref(a.ID))
		if !a.Changes {
			old = append(old, d.ref(a.ID))
		}
		hasLeader = hasLeader || a.Led()
		if a.Runs != 0 && a.Leader == a.Runs && (lead == nil || a.Term > lead.Term) {
			lead = a
		}
		if at := slices.IndexFunc(a.List, func(e ListEntry) bool { return e.ID == a.Leader }); at >= 0 {
			leaders = append(leaders, a.List[at].Node)
		}
	}
	if leaders != nil {
		old = slices.DeleteFunc(old, func(n NodeRef) bool { return !slices.Contains(leaders, n.ID) })
	}
	switch {
	case !hasLeader && d.view.Lonely:
		return append([]Reason{d.explainClusterLost(home)}, d.explainMissingSeeds()...)
	case members == nil:
		return append([]Reason{{Code: "members-silent", Roster: home}}, d.explainMissingSeeds()...)
	case !hasLeader:
		return []Reason{{Code: "leader-missing", Roster: home, Nodes: members, Cure: d.adviseLeaderless()}}
	case lead == nil && len(old) > 0:
		return []Reason{{Code: "leader-old", Roster: home, Nodes: old}}
	case lead == nil: // the leader is briefly silent, or this node cannot reach it
		return []Reason{{Code: "leader-silent", Roster: home, Nodes: members}}
	}
	r := d.explainNotAdmitted(lead)
	if needsMember := r.Code != "copy-taken"; needsMember && d.lacksSpace() {
		r = Reason{Code: "copy-no-room", Theirs: d.view.NoRoom, Cure: d.view.MakeRoom}
	}
	return []Reason{r}
}

// explainNotAdmitted returns why the leader has not admitted this node yet, judging by the leader's member list.
func (d *decision) explainNotAdmitted(lead *Answer) Reason {
	r := Reason{Code: "applies", Roster: d.plan.Home, Nodes: []NodeRef{d.ref(lead.ID)}}
	for _, e := range lead.List {
		switch {
		case e.Near && e.Node != d.state.ID && d.view.Is != "" && d.claimedName(e.Node) == d.view.Is:
			return Reason{Code: "name-shared", Name: d.view.Is, Nodes: []NodeRef{d.ref(e.Node), d.ref(d.state.ID)}}
		case !e.Learner && (SameURL(e.URL, d.view.Advertise.PeerURL) || e.Node == d.state.ID):
			return Reason{Code: "place-taken", Roster: r.Roster, Nodes: []NodeRef{d.ref(e.Node)}, Addr: d.view.Advertise.RPC}
		case !e.Learner:
			r.Have++
		case e.Node != d.state.ID && e.Near:
			r.Code, r.Nodes = "copy-taken", []NodeRef{d.ref(e.Node)}
		}
	}
	if r.Code == "copy-taken" && r.Have < d.view.Voters {
		// etcd allows only one learner, and another node is that learner now. But the cluster lacks a voter, so that
		// learner will soon be promoted. This node can then be admitted, so report an ordinary wait.
		r.Code = "applies"
	}
	if r.Code == "applies" && d.view.Overdue {
		return d.explainOverdue(lead)
	}
	return r
}

// explainClusterLost returns the Reason to report when a cluster has had no leader for a long time. The parameter home identifies the
// cluster. The Reason names the nodes that still remember the cluster, because no new cluster can form while one of
// them answers.
func (d *decision) explainClusterLost(home Hash) Reason {
	r := Reason{Code: "cluster-lost", Roster: home, Cure: d.adviseLeaderless()}
	for i := range d.view.Nodes {
		if a := d.freshAnswer(i); a != nil && (a.Home == home || (a.Evidence != nil && a.Evidence.Roster == home)) {
			r.Nodes = append(r.Nodes, d.ref(a.ID))
		}
	}
	return r
}

package rules

import "slices"

// This file has the rules by which a node joins or leaves a cluster that exists. It uses these words:
//   - The founders are a cluster's first voters. Each has pledged (promised) to form only that cluster. Any other node
//     must be admitted by the leader, as a learner.
//   - A hash identifies a cluster. State.Home is the cluster that this node has joined, or wants to join.
//   - State.Started says that this node may have started its etcd member. State.Member says that the member has been
//     part of a quorum.

// changes decides for a node whose cluster exists: the node was admitted, wants to be admitted,
// or was removed from the member list. For any other node it returns an empty Kind, and the
// rules for forming a cluster apply.
func (d *decision) changes() (Kind, []Reason) {
	s, v := d.s, d.v
	switch {
	case s.Home != (Hash{}) && s.Discard && v.Data != DataNone:
		// The process died after it left the cluster, and before it moved the member directory aside.
		return Expel, nil
	case s.Started && (v.Removed || d.unlisted() || d.dropped()):
		return Expel, []Reason{{Code: "removed", Roster: d.home()}}
	case s.Left && !s.Started:
		return Wait, []Reason{{Code: "left", Roster: d.home()}}
	case s.Home != (Hash{}):
		return d.joinHome()
	case s.Started:
		return "", nil
	}
	return d.late()
}

// home returns this node's cluster, or the cluster that it wants to join.
func (d *decision) home() Hash {
	if d.s.Home != (Hash{}) {
		return d.s.Home
	}
	return d.h
}

// joinHome decides for a node that a cluster has admitted, or that waits to be admitted.
func (d *decision) joinHome() (Kind, []Reason) {
	s, v := d.s, d.v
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
	least := s.RaftID + 1
	if s.Started { // etcd's first start failed before it sent any message, so the same raft ID is safe to use again
		least = s.RaftID
	}
	if a := d.listed(least); a != nil && !d.lacksRoom() {
		e, _ := a.entry(s.ID)
		d.plan.ID, d.plan.List = e.ID, a.List
		return Enter, nil
	}
	if s.Started && d.leader() != nil {
		return Expel, []Reason{{Code: "id-spent", Roster: s.Home}}
	}
	if kind, r := d.orphaned(); kind != "" {
		return kind, r
	}
	return Join, d.joining()
}

// listed returns an answer whose member list shows that this node was admitted, or nil. The node joins with that list.
// The list must have this node as a learner, with its current peer URL and a raft ID >= least. A lower ID is unsafe,
// because the node may have voted under that ID.
//
// Any list that meets these conditions is safe. To join faster, the method prefers the answer of a member that knows a
// leader, and then of the member that has applied the most entries.
func (d *decision) listed(least RaftID) *Answer {
	var best *Answer
	for i := range d.v.Nodes {
		a := d.fresh(i)
		if a == nil || a.Member != d.s.Home {
			continue
		}
		e, on := a.entry(d.s.ID)
		if !on || !e.Learner || e.ID < least || e.URL != d.v.Advertise.PeerURL {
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
	for i := range d.v.Nodes {
		a := d.fresh(i)
		if a != nil && a.Member == d.home() && a.Runs != 0 && a.Leader == a.Runs && (best == nil || a.Term > best.Term) {
			best = a
		}
	}
	return best
}

// unlisted reports whether this node is a founder (one of its cluster's first voters) and was removed before it was
// ever part of a quorum. Every founder is on the member list from the start, so even a lagging member lists it. One
// member list without this node therefore proves the removal.
func (d *decision) unlisted() bool {
	return !d.s.Member && d.s.RaftID == 0 && d.s.Home == (Hash{}) && d.s.Pledge != nil && d.removed()
}

// dropped reports whether the cluster admitted this node, and removed it again before the node had received the data.
// raft never reports such a removal: the local log is still empty, so the local member knows no other member, and the
// leader no longer contacts it. So this method looks for the node on the member list in the leader's answer. That list
// can be outdated, so the node counts as removed only if no other member lists it either.
func (d *decision) dropped() bool {
	if d.s.RaftID == 0 || d.s.Member || d.v.Ready || d.v.Data == DataNone {
		return false
	}
	lists := func(a *Answer) bool {
		e, on := a.entry(d.s.ID)
		return on && e.ID == d.s.RaftID
	}
	for i := range d.v.Nodes {
		if a := d.fresh(i); a != nil && a.Member == d.s.Home && lists(a) {
			return false
		}
	}
	lead := d.leader()
	return lead != nil && len(lead.List) > 0
}

// removed reports whether any member of this node's cluster no longer lists this node. It is called only if this node
// is one of the cluster's first voters.
func (d *decision) removed() bool {
	for i := range d.v.Nodes {
		if a := d.fresh(i); a != nil && a.Member == d.h && len(a.List) > 0 {
			if _, on := a.entry(d.s.ID); !on {
				return true
			}
		}
	}
	return false
}

// late returns the next step for a node that never started a member and hears of an existing cluster. There are two
// cases:
//   - The node pledged (promised) to form this cluster, but the other voters formed it without the node.
//   - The node is pledged to a different cluster, or to none.
func (d *decision) late() (Kind, []Reason) {
	switch {
	case d.plan.Evidence != nil:
		d.plan.Home = d.plan.Evidence.Roster
		switch home, by := d.clusters(); {
		case len(by) > 1: // neither cluster yields, so an operator must choose
			return Wait, []Reason{{Code: "two-clusters", Roster: home, Nodes: by}}
		case len(by) == 1:
			d.plan.Home = home
		}
	case d.s.Pledge == nil:
		return "", nil
	case d.removed():
		d.plan.Home = d.h
	case d.votes():
		d.plan.Roster = d.s.Pledge
		return Start, nil
	default:
		return "", nil
	}
	return Join, d.joining()
}

// clusters returns one answering node for each cluster that was seen in this round (by), and the hash of the first such
// cluster (home). It ignores the cluster that this node has pledged to form. It also ignores a node that has stopped
// its member in favour of another machine's data.
func (d *decision) clusters() (home Hash, by []NodeRef) {
	var seen []Hash
	for i := range d.v.Nodes {
		if a := d.fresh(i); a != nil && a.goesOn() && a.Member != d.h && !slices.Contains(seen, a.Member) {
			seen, by = append(seen, a.Member), append(by, d.ref(a.ID))
		}
	}
	if seen != nil {
		home = seen[0]
	}
	return home, by
}

// votes reports whether any member of this node's cluster still lists this node as a voter. It is called only if this
// node is one of the cluster's first voters, and has never started its own member.
func (d *decision) votes() bool {
	for i := range d.v.Nodes {
		if a := d.fresh(i); a != nil && a.Member == d.h {
			if e, on := a.entry(d.s.ID); on && !e.Learner {
				return true
			}
		}
	}
	return false
}

// joining returns what a node that wants to join is waiting for, as reasons to show to the operator.
func (d *decision) joining() []Reason {
	home := d.plan.Home
	var members, old []NodeRef
	var lead *Answer
	var named []string // IDs of the nodes that the members report as their leader; older builds report no leader
	led := false
	for i := range d.v.Nodes {
		a := d.fresh(i)
		if a == nil || a.Member != home {
			continue
		}
		members = append(members, d.ref(a.ID))
		if !a.Changes {
			old = append(old, d.ref(a.ID))
		}
		led = led || a.Led()
		if a.Runs != 0 && a.Leader == a.Runs && (lead == nil || a.Term > lead.Term) {
			lead = a
		}
		if at := slices.IndexFunc(a.List, func(e ListEntry) bool { return e.ID == a.Leader }); at >= 0 {
			named = append(named, a.List[at].Node)
		}
	}
	if named != nil {
		old = slices.DeleteFunc(old, func(n NodeRef) bool { return !slices.Contains(named, n.ID) })
	}
	switch {
	case !led && d.v.Lonely:
		return append([]Reason{d.gone(home)}, d.seedsMissing()...)
	case members == nil:
		return append([]Reason{{Code: "members-silent", Roster: home}}, d.seedsMissing()...)
	case !led:
		return []Reason{{Code: "leader-missing", Roster: home, Nodes: members, Cure: d.cureLeaderless()}}
	case lead == nil && len(old) > 0:
		return []Reason{{Code: "leader-old", Roster: home, Nodes: old}}
	case lead == nil: // the leader is briefly silent, or this node cannot reach it
		return []Reason{{Code: "leader-silent", Roster: home, Nodes: members}}
	}
	r := d.notAdmitted(lead)
	if needsMember := r.Code != "copy-taken"; needsMember && d.lacksRoom() {
		r = Reason{Code: "copy-no-room", Theirs: d.v.NoRoom, Cure: d.v.MakeRoom}
	}
	return []Reason{r}
}

// notAdmitted returns why the leader has not admitted this node yet, judging by the leader's member list.
func (d *decision) notAdmitted(lead *Answer) Reason {
	r := Reason{Code: "applies", Roster: d.plan.Home, Nodes: []NodeRef{d.ref(lead.ID)}}
	for _, e := range lead.List {
		switch {
		case e.Near && e.Node != d.s.ID && d.v.Is != "" && d.is(e.Node) == d.v.Is:
			return Reason{Code: "name-shared", Name: d.v.Is, Nodes: []NodeRef{d.ref(e.Node), d.ref(d.s.ID)}}
		case !e.Learner && (SameURL(e.URL, d.v.Advertise.PeerURL) || e.Node == d.s.ID):
			return Reason{Code: "place-taken", Roster: r.Roster, Nodes: []NodeRef{d.ref(e.Node)}, Addr: d.v.Advertise.RPC}
		case !e.Learner:
			r.Have++
		case e.Node != d.s.ID && e.Near:
			r.Code, r.Nodes = "copy-taken", []NodeRef{d.ref(e.Node)}
		}
	}
	if r.Code == "copy-taken" && r.Have < d.v.Voters {
		// etcd allows only one learner, and another node is that learner now. But the cluster lacks a voter, so that
		// learner will soon be promoted. This node can then be admitted, so report an ordinary wait.
		r.Code = "applies"
	}
	if r.Code == "applies" && d.v.Overdue {
		return d.overdue(lead)
	}
	return r
}

// gone returns the Reason to report when a cluster has had no leader for a long time. The parameter home identifies the
// cluster. The Reason names the nodes that still remember the cluster, because no new cluster can form while one of
// them answers.
func (d *decision) gone(home Hash) Reason {
	r := Reason{Code: "cluster-lost", Roster: home, Cure: d.cureLeaderless()}
	for i := range d.v.Nodes {
		if a := d.fresh(i); a != nil && (a.Home == home || (a.Evidence != nil && a.Evidence.Roster == home)) {
			r.Nodes = append(r.Nodes, d.ref(a.ID))
		}
	}
	return r
}

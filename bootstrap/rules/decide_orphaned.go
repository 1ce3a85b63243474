package rules

import (
	"slices"
	"time"
)

// A node without data has nothing to lose. If its cluster is gone, and a new cluster with the same name and secret has
// replaced it, the node joins the new cluster.

const (
	// minOrphanDelay is how long a node without data waits before it moves from a leaderless cluster to another
	// cluster. This short wait applies only if a majority of the join list's machines are members of the other cluster.
	// Otherwise the node waits longer (SilentFor), since its own cluster may only be restarting.
	minOrphanDelay = 10 * time.Second
	// AppliesFor is how long a node waits to be admitted before it reports that the admission is overdue, and why.
	AppliesFor = 30 * time.Second
)

// decideOrphaned lets a node without data move from a leaderless cluster to another one. It returns an empty Kind
// if the rule does not apply.
func (d *decision) decideOrphaned() (Kind, []Reason) {
	if d.state.Started || d.view.Unled == 0 {
		return "", nil
	}
	var clusters []Hash
	var by []NodeRef
	listed, hasLeader := 0, false
	for i := range d.view.Nodes {
		st := d.freshStatus(i)
		if st == nil || !st.isActiveMember() || st.Member == d.state.TargetCluster {
			continue
		}
		if related, _ := d.compareCluster(st); related {
			return "", nil // related by a take-over: see decideOvertaken
		}
		if !slices.Contains(clusters, st.Member) {
			clusters, by = append(clusters, st.Member), append(by, d.ref(st.ID))
		}
		hasLeader = hasLeader || st.HasLeader()
		if d.isOnJoinList(st.Advertise, st.ClaimedName) {
			listed++
		}
	}
	formerMayReturn := d.view.Unled < minOrphanDelay || (d.view.Unled < SilentFor && listed <= len(d.view.Seeds)/2)
	switch {
	case clusters == nil:
		return "", nil
	case len(clusters) > 1:
		return Join, []Reason{{Code: "two-clusters", Roster: clusters[0], Nodes: by}}
	case !hasLeader || formerMayReturn:
		return Join, []Reason{{Code: "cluster-replaced", Roster: clusters[0], Nodes: by}}
	}
	d.plan.TargetCluster, d.plan.Overtaken = clusters[0], true
	return Expel, []Reason{{Code: "cluster-replaced", Roster: clusters[0], Nodes: by}}
}

// unlistedWithoutData reports whether the answer comes from a machine that has no data and is not on the join list.
//
// Such a machine remembers its cluster forever, and reports it as evidence that a cluster exists. A node that accepts
// evidence never forms a new cluster. After all data was lost, this one machine could therefore keep the listed
// machines from forming a new cluster. To prevent that, the caller ignores the machine's evidence.
//
// Ignoring the evidence is safe. Each cluster is founded by a majority of the join list. So an old and a new cluster
// share at least one machine of the list, and that machine's evidence does count. This argument fails if the join list
// names no machines (see OpenList). In that case the result is always false, and all evidence counts.
func (d *decision) unlistedWithoutData(st *PeerStatus) bool {
	listed := st.ClaimedName != "" || slices.ContainsFunc(d.view.Seeds, func(s Seed) bool { return s.Addr == st.Advertise.Gossip })
	return !d.view.Open() && !listed && st.TargetCluster != (Hash{}) && !st.Started
}

// explainOverdue returns why this node is still not admitted after AppliesFor.
func (d *decision) explainOverdue(lead *PeerStatus) Reason {
	for _, e := range lead.List {
		if e.Learner && e.Node != d.state.ID && e.Silent > 0 {
			return Reason{Code: "copy-silent", Roster: d.plan.TargetCluster, Nodes: []NodeRef{(&governor{decision: *d}).namedRef(e.Node)}}
		}
	}
	return Reason{Code: "applies-long", Roster: d.plan.TargetCluster, Nodes: []NodeRef{d.ref(lead.ID)}}
}

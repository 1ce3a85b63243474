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
	var homes []Hash
	var by []NodeRef
	listed, hasLeader := 0, false
	for i := range d.view.Nodes {
		a := d.freshAnswer(i)
		if a == nil || !a.isActiveMember() || a.Member == d.state.Home {
			continue
		}
		if related, _ := d.compareCluster(a); related {
			return "", nil // related by a take-over: see decideOvertaken
		}
		if !slices.Contains(homes, a.Member) {
			homes, by = append(homes, a.Member), append(by, d.ref(a.ID))
		}
		hasLeader = hasLeader || a.Led()
		if d.isOnJoinList(a.Advertise, a.Is) {
			listed++
		}
	}
	switch {
	case homes == nil:
		return "", nil
	case len(homes) > 1:
		return Join, []Reason{{Code: "two-clusters", Roster: homes[0], Nodes: by}}
	case !hasLeader || d.view.Unled < minOrphanDelay || (d.view.Unled < SilentFor && listed <= len(d.view.Seeds)/2):
		return Join, []Reason{{Code: "cluster-replaced", Roster: homes[0], Nodes: by}}
	}
	d.plan.Home, d.plan.Overtaken = homes[0], true
	return Expel, []Reason{{Code: "cluster-replaced", Roster: homes[0], Nodes: by}}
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
func (d *decision) unlistedWithoutData(a *Answer) bool {
	listed := a.Is != "" || slices.ContainsFunc(d.view.Seeds, func(s Seed) bool { return s.Addr == a.Advertise.Gossip })
	return !d.view.Open() && !listed && a.Home != (Hash{}) && !a.Started
}

// explainOverdue returns why this node is still not admitted after AppliesFor.
func (d *decision) explainOverdue(lead *Answer) Reason {
	for _, e := range lead.List {
		if e.Learner && e.Node != d.state.ID && e.Silent > 0 {
			return Reason{Code: "copy-silent", Roster: d.plan.Home, Nodes: []NodeRef{(&governor{decision: *d}).namedRef(e.Node)}}
		}
	}
	return Reason{Code: "applies-long", Roster: d.plan.Home, Nodes: []NodeRef{d.ref(lead.ID)}}
}

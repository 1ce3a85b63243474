package rules

import (
	"slices"
	"strings"
)

// A host name on the join list stands for one machine. The node on that machine claims the name: it reports the name to
// other nodes in PeerStatus.ClaimedName. DNS only helps to find the machine. But if DNS resolves the name to another machine,
// the claim does not count. So a cluster can form without DNS, and wrong DNS records cannot create two clusters.

// OpenList is the only entry of Own.Join if the join list names no machine. DNS or the application's Discover function
// then finds the machines.
const OpenList = "*"

// Open reports whether the join list names no machine.
func (o *Own) Open() bool { return len(o.Join) == 1 && o.Join[0] == OpenList }

// Holder returns the ID of the node that a host name of the join list stands for, or "" if there is none.
func Holder(s State, v View, seed Seed) string {
	d := newDecision(&s, &v)
	return d.nameOwner(&seed)
}

// nameOwner returns the ID of the node that claims the host name of the join list entry s, or "". A claim that DNS
// contradicts does not count. If two nodes claim the name, neither counts, because one entry must not count twice
// towards a majority of the join list.
//
// It implements the rule "one each".
func (d *decision) nameOwner(s *Seed) string {
	if s.Pending {
		return ""
	}
	id, n := "", 0
	if d.view.ClaimedName == s.Name && s.allows(d.view.Advertise) {
		id, n = d.state.ID, 1
	}
	for i := range d.view.Nodes {
		if st := d.freshStatus(i); st != nil && st.ClaimedName == s.Name && s.allows(st.Advertise) {
			id, n = st.ID, n+1
		}
	}
	if n != 1 {
		return ""
	}
	return id
}

// allows reports whether DNS lets f claim s.Name: the name has no address, or f advertises or responds at one of them.
//
// It implements the rule "veto".
func (s *Seed) allows(f Founder) bool {
	return len(s.Addrs) == 0 || slices.Contains(s.Addrs, f.Gossip) || slices.Contains(s.Responders, f.ID)
}

// isOnJoinList reports whether f counts as a machine of the join list, by its address or its claimed host name.
func (d *decision) isOnJoinList(f Founder, host string) bool {
	for i := range d.view.Seeds {
		if s := &d.view.Seeds[i]; host != "" && s.Name == host && d.nameOwner(s) == f.ID {
			return true
		}
	}
	return d.isSeed(f)
}

func (d *decision) hasHostNames() bool {
	return slices.ContainsFunc(d.view.Seeds, func(s Seed) bool { return s.Name != "" })
}

// claimedName returns the join list entry that the node last claimed, or "".
func (d *decision) claimedName(node string) string {
	if node == d.state.ID {
		return d.view.ClaimedName
	}
	for i := range d.view.Nodes {
		if st := d.lastStatus(i); st != nil && st.ID == node {
			return st.ClaimedName
		}
	}
	if at, known := Find(d.state.Peers, node); known {
		return d.state.Peers[at].ClaimedName
	}
	return ""
}

// rosterLostSeedMajority reports whether all founders are reachable, but are no longer a majority of the join list,
// as after a host name was corrected. The founders that have not pledged yet would then never do so.
//
// It implements the rule "still named".
func (d *decision) rosterLostSeedMajority() bool {
	if !d.hasHostNames() || slices.ContainsFunc(d.view.Seeds, func(s Seed) bool { return s.Pending }) {
		return false
	}
	seeds := 0
	for _, f := range d.state.Pledge.Founders {
		if f.ID != d.state.ID && !d.isReachable(f.ID) {
			return false
		}
		if d.isOnJoinList(f, d.claimedName(f.ID)) {
			seeds++
		}
	}
	return !d.isSeedMajority(seeds)
}

func (d *decision) isReachable(node string) bool {
	for i := range d.view.Nodes {
		if st := d.freshStatus(i); st != nil && st.ID == node {
			return true
		}
	}
	return false
}

// checkOpenList returns why no cluster may form from an open join list, or nil. Any n discovered nodes can form a
// cluster of n voters, so 2n nodes could form two. Unreachable nodes count too, since they may be the other group.
//
// It implements the rule "open list".
func (d *decision) checkOpenList() []Reason {
	if !d.view.Open() {
		return nil
	}
	heard := 1
	for i := range d.view.Nodes {
		if d.lastStatus(i) != nil {
			heard++
		}
	}
	switch {
	case heard >= 2*d.view.Voters:
		return []Reason{{Code: "nodes-many", Have: heard, Want: d.view.Voters}}
	// Neither DNS nor Discover has answered yet, so a cluster may exist that this node cannot find. If only one voter
	// is configured, this node would form a second cluster alone.
	case heard == 1 && d.view.Blind:
		return []Reason{{Code: "nodes-unknown"}}
	}
	return nil
}

// explainMissingName returns why no node has a valid claim to the host name of s.
func (d *decision) explainMissingName(s *Seed) Reason {
	r := Reason{Name: s.Name, Addr: s.Addr, Theirs: s.Text, Duration: s.UnchangedFor}
	var claim, allowed []NodeRef // the nodes that claim the name, and those of them that DNS allows
	addClaim := func(f Founder) {
		claim = append(claim, d.ref(f.ID))
		if s.allows(f) {
			allowed = append(allowed, d.ref(f.ID))
		}
	}
	if d.view.ClaimedName == s.Name {
		addClaim(d.view.Advertise)
	}
	for i := range d.view.Nodes {
		if st := d.freshStatus(i); st != nil && st.ClaimedName == s.Name {
			addClaim(st.Advertise)
		}
	}
	switch {
	case len(allowed) > 1:
		r.Code, r.Nodes = "name-shared", allowed
	case s.Pending:
		r.Code = "name-pending"
	case len(s.Addrs) == 0 && s.Loopback.IsValid():
		r.Code, r.Theirs = "name-loopback", s.Loopback.String()
	case len(s.Addrs) == 0:
		r.Code = "name-unknown"
	case s.Responder != "":
		for _, id := range s.Responders {
			r.Nodes = append(r.Nodes, d.ref(id))
		}
		switch {
		case len(s.Responders) > 1 || d.gossipAddr(s.Responder) != addrText(s.Addr):
			r.Code = "name-balancer"
		case d.claimedName(s.Responder) == "" && claim == nil:
			r.Code = "name-unclaimed"
		default:
			r.Code = "name-elsewhere"
		}
	case claim != nil:
		r.Code, r.Nodes = "name-outdated", claim
	default:
		r.Code = "seed-" + string(s.Fault)
	}
	return r
}

// unclaimedNames returns a warning for each host name on the join list that no node has ever claimed. A majority of the
// list is enough to form the cluster. So without this warning, a typo in one of the remaining names would go unnoticed.
// A name that resolves to an address at which no node answers gets no warning here.
func (d *decision) unclaimedNames() []Reason {
	var r []Reason
	for i := range d.view.Seeds {
		s := &d.view.Seeds[i]
		wasClaimed := s.Name == d.view.ClaimedName || slices.ContainsFunc(d.state.Peers, func(k KnownNode) bool { return k.ClaimedName == s.Name })
		if s.Name == "" || s.Pending || wasClaimed {
			continue
		}
		if why := d.explainMissingName(s); strings.HasPrefix(why.Code, "name-") && d.hasSameJoinList(s.Responder) {
			r = append(r, why)
		}
	}
	return r
}

// hasSameJoinList is also true for a node that has never responded. It prevents false warnings about typos: a node
// claims only a name on its own join list.
func (d *decision) hasSameJoinList(node string) bool {
	for i := range d.view.Nodes {
		if st := d.lastStatus(i); st != nil && st.ID == node {
			return st.Seeds == d.seedsHash()
		}
	}
	return true
}

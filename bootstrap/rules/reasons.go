package rules

import (
	"slices"
	"strings"
)

// This file builds the reasons that explain to an operator what a node waits for.

// ref returns a NodeRef for a node, with the name from its last answer.
func (d *decision) ref(id string) NodeRef {
	for i := range d.view.Nodes {
		if n := &d.view.Nodes[i]; n.ID == id {
			r := NodeRef{ID: id, Addr: n.Addr}
			if n.Status != nil {
				r.Name = n.Status.Name
			}
			return r
		}
	}
	r := NodeRef{ID: id}
	if d.state.Pledge != nil {
		f, _ := d.state.Pledge.Founder(id)
		r.Addr = f.RPC
	}
	if id == d.state.ID {
		r.Name, r.Addr = d.view.Name, d.view.Advertise.RPC
	}
	return r
}

func (d *decision) foundersExcept(ids []string) []NodeRef {
	var r []NodeRef
	for _, f := range d.state.Pledge.Founders {
		if !slices.Contains(ids, f.ID) {
			r = append(r, d.ref(f.ID))
		}
	}
	return r
}

func (d *decision) explainMissingPledges(pledged []string) []Reason {
	return []Reason{{Code: "pledges-missing", Roster: d.pledgeHash, Have: len(pledged), Want: d.state.Pledge.Voters, Nodes: d.foundersExcept(pledged)}}
}

// explainMissingAborts explains the wait after an abort. It lasts until the remaining founders are no quorum, or one
// reports that the cluster has formed after all.
func (d *decision) explainMissingAborts() []Reason {
	aborts := d.abortedFounders()
	r := []Reason{{Code: "aborts-missing", Roster: d.pledgeHash, Have: len(aborts), Want: AbortQuorum(d.state.Pledge.Voters), Nodes: d.foundersExcept(aborts)}}
	for _, f := range d.state.Pledge.Founders {
		if why, lost := d.checkFounderLost(f); lost && why.Code == "founder-replaced" {
			why.Roster = d.pledgeHash
			r = append(r, why)
		}
	}
	return r
}

// explainMissingQuorum explains the wait of a founder whose member has started.
func (d *decision) explainMissingQuorum() []Reason {
	have := []string{d.state.ID}
	for i := range d.view.Nodes {
		st := d.freshStatus(i)
		if st == nil || (!st.Started && st.Member == (Hash{})) {
			continue
		}
		if _, on := d.state.Pledge.Founder(st.ID); on && st.Pledge != nil && st.Pledge.Equal(*d.state.Pledge) {
			have = append(have, st.ID)
		}
	}
	r := []Reason{{Code: "quorum-missing", Roster: d.pledgeHash, Have: len(have), Want: Quorum(d.state.Pledge.Voters), Nodes: d.foundersExcept(have)}}
	for _, f := range d.state.Pledge.Founders {
		if why, lost := d.checkFounderLost(f); lost && why.Code == "founder-replaced" {
			why.Roster = d.pledgeHash
			r = append(r, why)
		}
	}
	return r
}

// explainMissingCandidates returns why the first voters of a new cluster cannot be chosen from the candidates c yet.
func (d *decision) explainMissingCandidates(c []candidate) []Reason {
	var free, bound []NodeRef
	var picked []NodeRef
	seeds, self := 0, false
	for _, x := range c {
		ref := d.ref(x.ID)
		if x.status != nil && x.status.Pledge != nil {
			bound = append(bound, ref)
			continue
		}
		free = append(free, ref)
		if len(picked) < d.numFounders() {
			picked = append(picked, ref)
			self = self || x.status == nil
			if x.seed {
				seeds++
			}
		}
	}
	var r []Reason
	switch {
	case len(free) < d.numFounders():
		r = append(r, Reason{Code: "voters-missing", Have: len(free), Want: d.numFounders(), Nodes: free})
	case !self:
		r = append(r, Reason{Code: "spare", Want: d.numFounders(), Nodes: picked})
	default:
		r = append(r, Reason{Code: "seeds-few", Have: seeds, Want: len(d.view.Seeds)/2 + 1, Nodes: picked})
	}
	if len(bound) > 0 {
		r = append(r, Reason{Code: "bound-elsewhere", Nodes: bound})
	}
	for i := range d.view.Nodes {
		st := d.freshStatus(i)
		switch {
		case st == nil:
		case !d.view.Nodes[i].Stable:
			r = append(r, Reason{Code: "settling", Nodes: []NodeRef{d.ref(st.ID)}})
		case !slices.ContainsFunc(c, func(x candidate) bool { return x.ID == st.ID }) && !st.Started && !st.JoinOnly:
			r = append(r, Reason{Code: "node-twice", Nodes: []NodeRef{d.ref(st.ID)}, Addr: st.Advertise.Gossip})
		}
	}
	return append(r, d.explainMissingSeeds()...)
}

// explainMissingSeeds returns one reason for each machine of the join list that does not count
// towards the list's majority.
func (d *decision) explainMissingSeeds() []Reason {
	var r []Reason
	for i := range d.view.Seeds {
		s := &d.view.Seeds[i]
		if s.Name != "" {
			if d.nameOwner(s) == "" {
				r = append(r, d.explainMissingName(s))
			}
			continue
		}
		why := Reason{Addr: s.Addr, Theirs: s.Text, Duration: s.UnchangedFor}
		switch {
		case s.Addr == d.view.Advertise.Gossip && (s.Responder == "" || s.Responder == d.state.ID):
			continue
		case s.Responder == "" && s.Fault == FaultNone:
			why.Code = "seed-" + string(FaultSilent)
		case s.Responder == "":
			why.Code = "seed-" + string(s.Fault)
		default:
			by := d.ref(s.Responder)
			own := d.gossipAddr(s.Responder)
			if own == addrText(s.Addr) {
				continue
			}
			why.Code = "seed-not-own"
			why.Nodes = []NodeRef{by}
			why.Theirs = own
		}
		r = append(r, why)
	}
	return r
}

// gossipAddr returns the gossip address that the node advertises, or "".
func (d *decision) gossipAddr(id string) string {
	if id == d.state.ID {
		return addrText(d.view.Advertise.Gossip)
	}
	for i := range d.view.Nodes {
		if n := &d.view.Nodes[i]; n.ID == id && n.Status != nil {
			return addrText(n.Status.Advertise.Gossip)
		}
	}
	return ""
}

// compareConfig returns a reason each if node i, which sent a, has another number of voters or another join list.
func (d *decision) compareConfig(i int, st *PeerStatus) []Reason {
	var r []Reason
	who := []NodeRef{{st.ID, st.Name, d.view.Nodes[i].Addr}}
	if st.Voters != d.view.Voters {
		r = append(r, Reason{Code: "voters-differ", Nodes: who, Have: d.view.Voters, Want: st.Voters})
	}
	if st.Seeds != d.seedsHash() {
		r = append(r, Reason{Code: "join-differs", Nodes: who, Ours: strings.Join(d.view.Join, " "), Theirs: strings.Join(st.Join, " ")})
	}
	return r
}

func (d *decision) explainForeignCluster(e *ClusterProof) Reason {
	return Reason{Code: "foreign-cluster", Roster: e.Roster, Ours: d.pledgeHash.Short(), Nodes: []NodeRef{d.ref(e.By)}}
}

// addWarnings adds the notices, which do not change what the node does.
func (d *decision) addWarnings() {
	add := func(r Reason) { d.plan.Notices = append(d.plan.Notices, r) }
	if d.view.Voters%2 == 0 {
		r := Reason{Code: "voters-even", Have: d.view.Voters, Want: len(d.view.Seeds)/2 + 1}
		if d.state.Started {
			r.Roster = d.pledgeHash
		}
		add(r)
	}
	own := d.state.MemberOf()
	if own != (Hash{}) {
		d.plan.Notices = append(d.plan.Notices, d.unclaimedNames()...)
	}
	for i := range d.view.Nodes {
		st := d.freshStatus(i)
		if st == nil {
			continue
		}
		if d.view.Name != "" && st.Name == d.view.Name {
			add(Reason{Code: "name-twice", Nodes: []NodeRef{d.ref(st.ID)}, Ours: st.Name})
		}
		inOtherCluster := own != (Hash{}) && st.Member != (Hash{}) && st.Member != own
		switch {
		case !inOtherCluster || d.state.Superseded != nil:
		case st.SupersededBy != (Hash{}):
			add(Reason{Code: "other-stopped", Roster: st.Member, Nodes: []NodeRef{d.ref(st.ID)}})
		default:
			add(Reason{Code: "foreign-cluster", Roster: st.Member, Ours: own.Short(), Nodes: []NodeRef{d.ref(st.ID)}})
		}
		if own != (Hash{}) {
			d.plan.Notices = append(d.plan.Notices, d.compareConfig(i, st)...)
			d.plan.Notices = append(d.plan.Notices, d.checkQuota(st)...)
		}
	}
}

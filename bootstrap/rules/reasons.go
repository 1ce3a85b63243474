package rules

import (
	"slices"
	"strings"
)

// This file builds the reasons that tell an operator what a node waits for. It uses these words:
//   - A roster is a proposed list of a new cluster's first voters, the founders.
//   - A pledge is a node's promise to form a cluster only from one roster. "Our roster" is the roster in this node's
//     pledge.
//   - A founder aborts a roster when it promises not to start a member for that roster.
//   - The join list is the configured list of machines at which a node looks for its cluster. The founders must include
//     a majority of that list.

// ref returns a NodeRef for a node, with the name from its last answer.
func (d *decision) ref(id string) NodeRef {
	for i := range d.v.Nodes {
		if n := &d.v.Nodes[i]; n.ID == id {
			r := NodeRef{ID: id, Addr: n.Addr}
			if n.Answer != nil {
				r.Name = n.Answer.Name
			}
			return r
		}
	}
	r := NodeRef{ID: id}
	if d.s.Pledge != nil {
		f, _ := d.s.Pledge.Founder(id)
		r.Addr = f.RPC
	}
	if id == d.s.ID {
		r.Name, r.Addr = d.v.Name, d.v.Advertise.RPC
	}
	return r
}

// The method "without" returns the proposed first voters in d.s.Pledge, except those whose node ID is in ids.
func (d *decision) without(ids []string) []NodeRef {
	var r []NodeRef
	for _, f := range d.s.Pledge.Founders {
		if !slices.Contains(ids, f.ID) {
			r = append(r, d.ref(f.ID))
		}
	}
	return r
}

func (d *decision) pledgesMissing(holders []string) []Reason {
	return []Reason{{Code: "pledges-missing", Roster: d.h, Have: len(holders), Want: d.s.Pledge.Voters, Nodes: d.without(holders)}}
}

// abortsMissing returns why this node still waits after it has aborted its roster, the proposed list of a cluster's
// founders. The node must wait while the remaining founders could still reach a quorum. Only afterwards can it agree to
// another roster. The wait also ends if a founder reports that the roster's cluster has formed after all.
func (d *decision) abortsMissing() []Reason {
	aborts := d.aborts()
	r := []Reason{{Code: "aborts-missing", Roster: d.h, Have: len(aborts), Want: AbortQuorum(d.s.Pledge.Voters), Nodes: d.without(aborts)}}
	for _, f := range d.s.Pledge.Founders {
		if why, lost := d.lost(f); lost && why.Code == "founder-replaced" {
			why.Roster = d.h
			r = append(r, why)
		}
	}
	return r
}

// quorumMissing returns what this node waits for after it has started its etcd member as one of a new cluster's first
// voters. The wait ends once that member has been part of a quorum.
func (d *decision) quorumMissing() []Reason {
	have := []string{d.s.ID}
	for i := range d.v.Nodes {
		a := d.fresh(i)
		if a == nil || (!a.Started && a.Member == (Hash{})) {
			continue
		}
		if _, on := d.s.Pledge.Founder(a.ID); on && a.Pledge != nil && a.Pledge.Equal(*d.s.Pledge) {
			have = append(have, a.ID)
		}
	}
	r := []Reason{{Code: "quorum-missing", Roster: d.h, Have: len(have), Want: Quorum(d.s.Pledge.Voters), Nodes: d.without(have)}}
	for _, f := range d.s.Pledge.Founders {
		if why, lost := d.lost(f); lost && why.Code == "founder-replaced" {
			why.Roster = d.h
			r = append(r, why)
		}
	}
	return r
}

// candidatesMissing returns why the first voters of a new cluster cannot be chosen from the candidates c yet.
func (d *decision) candidatesMissing(c []candidate) []Reason {
	var free, bound []NodeRef
	var picked []NodeRef
	seeds, self := 0, false
	for _, x := range c {
		ref := d.ref(x.ID)
		if x.answer != nil && x.answer.Pledge != nil {
			bound = append(bound, ref)
			continue
		}
		free = append(free, ref)
		if len(picked) < d.founders() {
			picked = append(picked, ref)
			self = self || x.answer == nil
			if x.seed {
				seeds++
			}
		}
	}
	var r []Reason
	switch {
	case len(free) < d.founders():
		r = append(r, Reason{Code: "voters-missing", Have: len(free), Want: d.founders(), Nodes: free})
	case !self:
		r = append(r, Reason{Code: "spare", Want: d.founders(), Nodes: picked})
	default:
		r = append(r, Reason{Code: "seeds-few", Have: seeds, Want: len(d.v.Seeds)/2 + 1, Nodes: picked})
	}
	if len(bound) > 0 {
		r = append(r, Reason{Code: "bound-elsewhere", Nodes: bound})
	}
	for i := range d.v.Nodes {
		a := d.fresh(i)
		switch {
		case a == nil:
		case !d.v.Nodes[i].Stable:
			r = append(r, Reason{Code: "settling", Nodes: []NodeRef{d.ref(a.ID)}})
		case !slices.ContainsFunc(c, func(x candidate) bool { return x.ID == a.ID }) && !a.Started && !a.JoinOnly:
			r = append(r, Reason{Code: "node-twice", Nodes: []NodeRef{d.ref(a.ID)}, Addr: a.Advertise.Gossip})
		}
	}
	return append(r, d.seedsMissing()...)
}

// seedsMissing returns one reason for each machine of the join list that does not count
// towards the list's majority.
func (d *decision) seedsMissing() []Reason {
	var r []Reason
	for i := range d.v.Seeds {
		s := &d.v.Seeds[i]
		if s.Name != "" {
			if d.holder(s) == "" {
				r = append(r, d.nameMissing(s))
			}
			continue
		}
		why := Reason{Addr: s.Addr, Theirs: s.Text, For: s.For}
		switch {
		case s.Addr == d.v.Advertise.Gossip && (s.By == "" || s.By == d.s.ID):
			continue
		case s.By == "" && s.Fault == FaultNone:
			why.Code = "seed-" + string(FaultSilent)
		case s.By == "":
			why.Code = "seed-" + string(s.Fault)
		default:
			by := d.ref(s.By)
			own := d.advertised(s.By)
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

// advertised returns the gossip address that the node advertises, or "".
func (d *decision) advertised(id string) string {
	if id == d.s.ID {
		return addrText(d.v.Advertise.Gossip)
	}
	for i := range d.v.Nodes {
		if n := &d.v.Nodes[i]; n.ID == id && n.Answer != nil {
			return addrText(n.Answer.Advertise.Gossip)
		}
	}
	return ""
}

// The method differs compares two settings of this node with those of another node: the number of voters, and the join
// list. It returns one reason for each mismatch. The other node is d.v.Nodes[i], and the parameter a is its answer.
func (d *decision) differs(i int, a *Answer) []Reason {
	var r []Reason
	who := []NodeRef{{a.ID, a.Name, d.v.Nodes[i].Addr}}
	if a.Voters != d.v.Voters {
		r = append(r, Reason{Code: "voters-differ", Nodes: who, Have: d.v.Voters, Want: a.Voters})
	}
	if a.Seeds != d.seeds() {
		r = append(r, Reason{Code: "join-differs", Nodes: who, Ours: strings.Join(d.v.Join, " "), Theirs: strings.Join(a.Join, " ")})
	}
	return r
}

func (d *decision) foreign(e *Evidence) Reason {
	return Reason{Code: "foreign-cluster", Roster: e.Roster, Ours: d.h.Short(), Nodes: []NodeRef{d.ref(e.By)}}
}

// The method notice adds warnings for the operator to d.plan. The warnings do not change what the node does.
func (d *decision) notice() {
	add := func(r Reason) { d.plan.Notices = append(d.plan.Notices, r) }
	if d.v.Voters%2 == 0 {
		r := Reason{Code: "voters-even", Have: d.v.Voters, Want: len(d.v.Seeds)/2 + 1}
		if d.s.Started {
			r.Roster = d.h
		}
		add(r)
	}
	own := d.s.MemberOf()
	if own != (Hash{}) {
		d.plan.Notices = append(d.plan.Notices, d.namesUnclaimed()...)
	}
	for i := range d.v.Nodes {
		a := d.fresh(i)
		if a == nil {
			continue
		}
		if d.v.Name != "" && a.Name == d.v.Name {
			add(Reason{Code: "name-twice", Nodes: []NodeRef{d.ref(a.ID)}, Ours: a.Name})
		}
		switch {
		case own == (Hash{}) || a.Member == (Hash{}) || a.Member == own || d.s.Yields != nil:
		case a.Yields != (Hash{}):
			add(Reason{Code: "other-stopped", Roster: a.Member, Nodes: []NodeRef{d.ref(a.ID)}})
		default:
			add(Reason{Code: "foreign-cluster", Roster: a.Member, Ours: own.Short(), Nodes: []NodeRef{d.ref(a.ID)}})
		}
		if own != (Hash{}) {
			d.plan.Notices = append(d.plan.Notices, d.differs(i, a)...)
			d.plan.Notices = append(d.plan.Notices, d.smaller(a)...)
		}
	}
}

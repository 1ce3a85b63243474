package rules

import "slices"

// This file has the order of all rules, and the rules by which a cluster forms.
//
// A roster is a proposed list of a cluster's first voters, the founders. A node pledges itself to one roster at a time,
// and saves that pledge before it tells anybody. A founder starts its etcd member once all founders are pledged. If a
// roster cannot succeed, its founders abort it: they promise not to start it. A pledge is released only after so many
// aborts that the other founders are too few for a quorum. So no node helps to form two clusters.

// Decide returns what a node does next. s is the state on its disk. v is what it sees now, including the answers of the
// last round, in which it has asked each other node once. Decide is pure: it uses no clock and no I/O, and keeps no
// state. It is called after every round, even while the member runs. DESIGN.md says why the rules are safe.
func Decide(s State, v View) Plan {
	d := decision{s: &s, v: &v}
	d.look()
	kind, reasons := d.choose()
	d.plan.Kind = kind
	d.plan.Waiting = append(reasons, d.plan.Waiting...)
	d.plan.took = d.inherit()
	d.plan.Keep = d.keep()
	return d.plan
}

// decision holds the working state of one call of Decide.
type decision struct {
	s    *State
	v    *View
	h    Hash // hash of the roster to which this node is pledged; zero if there is none
	join Hash // hash of this node's join list; see seeds
	plan Plan

	attempt int // the highest attempt number of any roster seen; a new roster gets a higher one
}

// seeds returns the hash of this node's join list.
func (d *decision) seeds() Hash {
	if d.join == (Hash{}) {
		d.join = HashSeeds(d.v.Join)
	}
	return d.join
}

// look collects what every plan needs: the highest attempt number, any evidence that another cluster exists, and
// warnings. Attempts and evidence never become false, so answers of earlier rounds count too.
func (d *decision) look() {
	d.h = d.s.Pledged()
	d.attempt = d.s.Attempt
	evident := d.s.Evidence
	for i := range d.v.Nodes {
		a := d.answer(i)
		if a == nil {
			continue
		}
		d.attempt = max(d.attempt, a.Attempt)
		if a.Pledge != nil {
			d.attempt = max(d.attempt, a.Pledge.Attempt)
		}
		if evident == nil && !d.s.Member {
			evident = d.evidence(a)
		}
	}
	d.plan.Evidence = evident
	d.notice()
}

// answer returns the last answer of node i of the view. It returns nil if there is
// none, or if the node has our ID or another cluster name.
func (d *decision) answer(i int) *Answer {
	n := &d.v.Nodes[i]
	if n.Answer == nil || n.ID == d.s.ID || n.Answer.Cluster != d.v.Cluster {
		return nil
	}
	return n.Answer
}

// fresh is like answer, but only for an answer of this round.
func (d *decision) fresh(i int) *Answer {
	if !d.v.Nodes[i].Fresh {
		return nil
	}
	return d.answer(i)
}

// evidence returns the answer's proof that a cluster exists, or nil. The cluster of this node's own roster does not
// count. Answer.Started is no proof, since the members of a started roster may never reach a quorum.
func (d *decision) evidence(a *Answer) *Evidence {
	if a.Member != (Hash{}) && a.Member != d.h {
		return &Evidence{Roster: a.Member, By: a.ID}
	}
	if a.Evidence != nil && a.Evidence.Roster != d.h && !d.unlistedWithoutData(a) {
		return a.Evidence
	}
	return nil
}

// choose tries the rules in order, and the first one that applies decides. The rules that can stop a member come before
// all that start one. A rule that does not apply returns an empty Kind.
func (d *decision) choose() (Kind, []Reason) {
	blocked := d.blocked()
	damage, how := d.damage(blocked)
	d.plan.Damage = damage
	if d.v.GiveUp != (Hash{}) {
		d.plan.Home = d.v.GiveUp
		return Expel, nil
	}
	if blocked != nil && damage == "" {
		return Blocked, blocked
	}
	if kind, r := d.overtaken(); kind != "" {
		return kind, r
	}
	if kind, r := d.history(); kind != "" {
		return kind, r
	}
	if damage != "" {
		return d.heal(damage, how)
	}
	if kind, r := d.changes(); kind != "" {
		return kind, r
	}
	s, v := d.s, d.v
	switch {
	case s.Discard && v.Data != DataNone: // the process died after it left the roster and before it cleaned up
		return Release, nil
	case s.Member:
		return Restart, nil
	case s.Started && v.Ready:
		d.plan.etcdCluster = v.EtcdCluster
		d.plan.etcdMember = v.EtcdMember
		return Settle, nil
	case s.Pledge == nil:
		return d.unbound()
	}
	d.plan.Roster = s.Pledge
	if len(d.aborts()) >= AbortQuorum(s.Pledge.Voters) {
		return Release, nil
	}
	if s.Started {
		return d.started()
	}
	return d.pledged()
}

// aborts returns the IDs of the nodes on our roster (the proposed first voters) that will never start a member for it.
func (d *decision) aborts() []string {
	var ids []string
	for _, f := range d.s.Pledge.Founders {
		if f.ID == d.s.ID {
			if !d.s.Started && d.s.HasAborted(d.h) {
				ids = append(ids, f.ID)
			}
			continue
		}
		for i := range d.v.Nodes {
			if a := d.answer(i); a != nil && a.ID == f.ID && a.renounces(d.s.Pledge, d.h) {
				ids = append(ids, f.ID)
				break
			}
		}
	}
	return ids
}

// started decides for a node that has started its member as one of a new cluster's first voters. That member has not
// been part of a quorum yet.
func (d *decision) started() (Kind, []Reason) {
	if r := d.refusal(); r != nil {
		return d.abort(r, nil)
	}
	switch {
	case d.v.Data == DataWhole:
		return Restart, d.quorumMissing()
	case d.plan.Evidence != nil:
		return Wait, []Reason{d.foreign(d.plan.Evidence)}
	default: // the process died during etcd's first start, before the member sent anything
		return Start, nil
	}
}

// pledged decides for a node that has promised to found a cluster with the nodes of one roster. The node has not
// started its member yet, and has not heard of another cluster.
func (d *decision) pledged() (Kind, []Reason) {
	if d.member() != "" {
		return Start, nil // the cluster exists and counts on this voter, so even an abort by this node no longer holds
	}
	aborted := d.s.HasAborted(d.h)
	if aborted {
		if r := d.refusal(); r != nil {
			return d.abort(r, nil)
		}
		return Wait, d.abortsMissing()
	}
	if d.begun() {
		return Start, nil
	}
	holders := d.holders()
	if r := d.hopeless(holders); r != nil {
		return d.abort(d.s.Pledge, r)
	}
	if len(holders) == d.s.Pledge.Voters {
		return Start, nil
	}
	if r := d.refusal(); r != nil {
		return d.abort(r, nil)
	}
	return Wait, d.pledgesMissing(holders)
}

func (d *decision) abort(r *Roster, why []Reason) (Kind, []Reason) {
	d.plan.Roster = r
	return Abort, why
}

// member returns the ID of a founder that is already a member of the cluster being founded, or "". If there is one, all
// founders have promised to found only that cluster, and a quorum of them has started. The remaining founders are too
// few to call the founding off, so this node can safely start too.
func (d *decision) member() string {
	for i := range d.v.Nodes {
		if a := d.fresh(i); a != nil && a.Member == d.h {
			if _, ok := d.s.Pledge.Founder(a.ID); ok {
				return a.ID
			}
		}
	}
	return ""
}

// holders returns the IDs of the nodes on our roster (the proposed first voters) that are pledged to it now, and still
// have the addresses that it names. This node is included.
func (d *decision) holders() []string {
	var ids []string
	for _, f := range d.s.Pledge.Founders {
		if f.ID == d.s.ID {
			ids = append(ids, f.ID)
			continue
		}
		for i := range d.v.Nodes {
			a := d.fresh(i)
			isFounder := a != nil && a.ID == f.ID
			if isFounder && a.holds(d.s.Pledge, d.h) && a.Advertise == f {
				ids = append(ids, f.ID)
				break
			}
		}
	}
	return ids
}

// refusal returns a roster that this node should abort, or nil. Such a roster lists
// this node, and another node is pledged to it. It cannot succeed, because this node is
// pledged to a different roster, or because the other node has aborted it. Our abort
// lets the other node leave the roster. Otherwise that node would wait for ever.
func (d *decision) refusal() *Roster {
	for i := range d.v.Nodes {
		a := d.fresh(i)
		if a == nil || a.Pledge == nil {
			continue
		}
		isOurRoster := d.s.Pledge != nil && a.Pledge.Equal(*d.s.Pledge)
		mayBecomeOurs := d.s.Pledge == nil && !a.aborted()
		if isOurRoster || mayBecomeOurs {
			continue
		}
		if _, on := a.Pledge.Founder(d.s.ID); on && !d.renounced(a.Pledge) {
			return a.Pledge
		}
	}
	return nil
}

// renounced reports whether this node has aborted that roster, and so must not pledge itself to it. The state lists
// only the latest aborts, so each roster with an attempt number up to Floor counts as aborted too.
func (d *decision) renounced(r *Roster) bool {
	return r.Attempt <= d.s.Floor || (len(d.s.Aborted) > 0 && d.s.HasAborted(r.Hash()))
}

// begun reports whether another founder has started our roster, and the roster still fits this node. That founder has
// seen the pledges of all founders, so this node need not see them again. Waiting for them could last for ever, since a
// founder may have lost its disk meanwhile.
func (d *decision) begun() bool {
	for i := range d.v.Nodes {
		if a := d.fresh(i); a != nil && a.Started && a.holds(d.s.Pledge, d.h) {
			return d.outdated() == nil
		}
	}
	return false
}

// outdated returns a reason if this node's configuration or address has changed since its pledge. The node must not
// start its roster then.
func (d *decision) outdated() []Reason {
	r := d.s.Pledge
	self, _ := r.Founder(d.s.ID)
	configChanged := r.Cluster != d.v.Cluster || r.Voters != d.founders() || r.Seeds != d.seeds()
	switch {
	case configChanged || d.v.JoinOnly:
		return []Reason{{Code: "pledge-outdated", Roster: d.h}}
	case self != d.v.Advertise:
		return []Reason{{Code: "pledge-moved", Roster: d.h, Ours: self.PeerURL, Theirs: d.v.Advertise.PeerURL}}
	}
	return nil
}

// hopeless returns why this node should abort its roster, or nil if the roster can still succeed. The parameter holders
// lists the founders that are pledged to it now.
func (d *decision) hopeless(holders []string) []Reason {
	if r := d.outdated(); r != nil {
		return r
	}
	for _, f := range d.s.Pledge.Founders {
		if f.ID == d.s.ID || slices.Contains(holders, f.ID) {
			continue
		}
		if why, lost := d.lost(f); lost {
			why.Roster = d.h
			return []Reason{why}
		}
	}
	if d.misnamed() {
		return []Reason{{Code: "founder-renamed", Roster: d.h}}
	}
	return nil
}

// lost returns why f, one of the first voters that our roster proposes, will never agree to that roster. It returns
// false if this node knows no such reason.
func (d *decision) lost(f Founder) (Reason, bool) {
	for i := range d.v.Nodes {
		n := &d.v.Nodes[i]
		if n.ID != f.ID {
			if a := d.fresh(i); a != nil && a.Advertise.Gossip == f.Gossip {
				return Reason{Code: "founder-replaced", Nodes: []NodeRef{d.ref(f.ID)}, Addr: f.Gossip, Theirs: a.ID}, true
			}
			continue
		}
		if n.Silent {
			return Reason{Code: "founder-silent", Nodes: []NodeRef{d.ref(f.ID)}, Addr: f.RPC, For: n.For}, true
		}
		a := d.answer(i)
		if a == nil {
			continue
		}
		if a.renounces(d.s.Pledge, d.h) {
			return Reason{Code: "founder-aborted", Nodes: []NodeRef{d.ref(f.ID)}}, true
		}
		if !n.Fresh {
			continue
		}
		moved := a.Advertise != f
		configDiffers := a.Voters != d.v.Voters || a.Seeds != d.seeds() || a.JoinOnly
		switch {
		case a.Pledge != nil && !a.Pledge.Equal(*d.s.Pledge):
			return Reason{Code: "founder-elsewhere", Nodes: []NodeRef{d.ref(f.ID)}}, true
		case moved || configDiffers:
			return Reason{Code: "founder-changed", Nodes: []NodeRef{d.ref(f.ID)}, Ours: f.PeerURL, Theirs: a.Advertise.PeerURL}, true
		}
	}
	return Reason{}, false
}

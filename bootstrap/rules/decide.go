package rules

import "slices"

// Decide returns what a node does next, given its state s and its view v. It is pure:
// it uses no clock and no I/O, and keeps no state. It is called after every round of
// requests, even while the member runs. DESIGN.md has the rules and why they are safe.
func Decide(s State, v View) Plan {
	d := decision{s: &s, v: &v}
	d.look()
	kind, reasons := d.choose()
	d.plan.Kind, d.plan.Waiting = kind, append(reasons, d.plan.Waiting...)
	d.plan.took = d.inherit()
	d.plan.Keep = d.keep()
	return d.plan
}

// decision holds the working state of one call of Decide.
type decision struct {
	s    *State
	v    *View
	h    Hash // hash of this node's pledge
	join Hash // hash of this node's join list; see seeds
	plan Plan

	attempt int // the highest attempt of any roster seen
}

// seeds returns the hash of this node's join list.
func (d *decision) seeds() Hash {
	if d.join == (Hash{}) {
		d.join = HashSeeds(d.v.Join)
	}
	return d.join
}

// look records the highest attempt and any evidence of a cluster, whatever the decision
// is. These two facts never become false, so old answers are as good as new ones.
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

// evidence returns the answer's proof, if any, that a cluster exists other than the one
// that we pledged to found. Answer.Started proves nothing: a started roster may never
// reach a quorum.
func (d *decision) evidence(a *Answer) *Evidence {
	if a.Member != (Hash{}) && a.Member != d.h {
		return &Evidence{Roster: a.Member, By: a.ID}
	}
	if a.Evidence != nil && a.Evidence.Roster != d.h && !d.unlistedWithoutData(a) {
		return a.Evidence
	}
	return nil
}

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
		d.plan.etcdCluster, d.plan.etcdMember = v.EtcdCluster, v.EtcdMember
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

// aborts returns the founders of our roster that will never start it.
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

// started decides for a node that has started its roster's member, which has not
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

// pledged decides for a node that is bound to a roster, has not started it, and has
// not heard of another cluster.
func (d *decision) pledged() (Kind, []Reason) {
	if d.member() != "" {
		return Start, nil // even if this node has aborted the roster: see DESIGN.md, "all pledge"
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

// member returns a founder that reports that it is a member of our roster's cluster, or
// "". If there is one, all founders had pledged themselves and a quorum has started. So
// starting is safe, and no founder can leave any more.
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

// holders returns the founders, this node included, that are bound to our roster now
// and still have the addresses that it names.
func (d *decision) holders() []string {
	var ids []string
	for _, f := range d.s.Pledge.Founders {
		if f.ID == d.s.ID {
			ids = append(ids, f.ID)
			continue
		}
		for i := range d.v.Nodes {
			if a := d.fresh(i); a != nil && a.ID == f.ID && a.holds(d.s.Pledge, d.h) && a.Advertise == f {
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
		if d.s.Pledge != nil && a.Pledge.Equal(*d.s.Pledge) || d.s.Pledge == nil && !a.aborted() {
			continue
		}
		if _, on := a.Pledge.Founder(d.s.ID); on && !d.renounced(a.Pledge) {
			return a.Pledge
		}
	}
	return nil
}

// renounced tells whether this node must not pledge itself to that roster.
func (d *decision) renounced(r *Roster) bool {
	return r.Attempt <= d.s.Floor || len(d.s.Aborted) > 0 && d.s.HasAborted(r.Hash())
}

// begun reports whether a founder has started our roster. If so, all founders,
// including this node, were pledged to it at some time. So if this node has not aborted
// the roster in the meantime, starting now is as safe as starting at that time. If the
// other founders have lost their disks, this node may be the only founder left that can
// start.
func (d *decision) begun() bool {
	for i := range d.v.Nodes {
		if a := d.fresh(i); a != nil && a.Started && a.holds(d.s.Pledge, d.h) {
			return d.outdated() == nil
		}
	}
	return false
}

// outdated returns why this node must not start its roster any more.
func (d *decision) outdated() []Reason {
	r := d.s.Pledge
	self, _ := r.Founder(d.s.ID)
	switch {
	case r.Cluster != d.v.Cluster || r.Voters != d.founders() || r.Seeds != d.seeds() || d.v.JoinOnly:
		return []Reason{{Code: "pledge-outdated", Roster: d.h}}
	case self != d.v.Advertise:
		return []Reason{{Code: "pledge-moved", Roster: d.h, Ours: self.PeerURL, Theirs: d.v.Advertise.PeerURL}}
	}
	return nil
}

// hopeless returns why some founder will never agree to our roster, or why this node
// must stop waiting for it.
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

// lost returns why a founder will never pledge itself to our roster, as far as
// this node knows.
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
		switch {
		case a.Pledge != nil && !a.Pledge.Equal(*d.s.Pledge):
			return Reason{Code: "founder-elsewhere", Nodes: []NodeRef{d.ref(f.ID)}}, true
		case a.Advertise != f, a.Voters != d.v.Voters, a.Seeds != d.seeds(), a.JoinOnly:
			return Reason{Code: "founder-changed", Nodes: []NodeRef{d.ref(f.ID)}, Ours: f.PeerURL, Theirs: a.Advertise.PeerURL}, true
		}
	}
	return Reason{}, false
}

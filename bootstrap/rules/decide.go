package rules

import "slices"

// This file has the order in which Decide tries its rules, and the rules by which a new cluster forms.
//
// A node is pledged to one roster at a time, and saves the pledge before it publishes it. A founder starts its member
// once all founders are pledged. If a roster cannot succeed, its founders abort it. A pledge is released only after so
// many have aborted that the rest are no quorum. So no node helps to form two clusters.

// Decide returns what a node does next, given the state on its disk and its view of the last round. It is pure: it
// uses no clock and no I/O. It is called after every round, even while the member runs. DESIGN.md says why the rules
// are safe.
func Decide(s State, v View) Plan {
	d := newDecision(&s, &v)
	d.collectFacts()
	kind, reasons := d.choosePlan()
	d.plan.Kind = kind
	d.plan.Waiting = append(reasons, d.plan.Waiting...)
	d.plan.takeOvers = d.inheritedTakeOvers()
	d.plan.Retention = d.retention()
	return d.plan
}

// decision holds the working state of one call of Decide.
type decision struct {
	state      *State
	view       *View
	pledgeHash Hash // zero if there is no pledge
	joinHash   Hash // cached by seedsHash
	plan       Plan

	maxAttempt int // of all rosters seen; a new roster gets a higher one
}

func newDecision(s *State, v *View) decision {
	return decision{state: s, view: v, pledgeHash: s.Pledged()}
}

// seedsHash returns the hash of this node's join list.
func (d *decision) seedsHash() Hash {
	if d.joinHash == (Hash{}) {
		d.joinHash = HashSeeds(d.view.Join)
	}
	return d.joinHash
}

// collectFacts gathers what every plan needs: warnings, evidence of another cluster, and the highest attempt.
// Proofs and attempts never become stale, so answers from earlier rounds count too.
func (d *decision) collectFacts() {
	d.maxAttempt = d.state.Attempt
	proof := d.state.Proof
	for i := range d.view.Nodes {
		st := d.lastStatus(i)
		if st == nil {
			continue
		}
		d.maxAttempt = max(d.maxAttempt, st.Attempt)
		if st.Pledge != nil {
			d.maxAttempt = max(d.maxAttempt, st.Pledge.Attempt)
		}
		if proof == nil && !d.state.Member {
			proof = d.proofFrom(st)
		}
	}
	d.plan.Proof = proof
	d.addWarnings()
}

// lastStatus returns the latest answer of node i, possibly from an earlier round. It returns nil if there is none,
// or if that node has our ID or another cluster name.
func (d *decision) lastStatus(i int) *PeerStatus {
	n := &d.view.Nodes[i]
	if n.Status == nil || n.ID == d.state.ID || n.Status.Cluster != d.view.Cluster {
		return nil
	}
	return n.Status
}

// freshStatus is like lastStatus, but only for the current round.
func (d *decision) freshStatus(i int) *PeerStatus {
	if !d.view.Nodes[i].Fresh {
		return nil
	}
	return d.lastStatus(i)
}

// proofFrom returns proof that a cluster other than the pledged one exists, or nil. PeerStatus.Started is no proof,
// since that cluster may never reach a quorum.
//
// It implements the rule "evidence".
func (d *decision) proofFrom(st *PeerStatus) *ClusterProof {
	if st.Member != (Hash{}) && st.Member != d.pledgeHash {
		return &ClusterProof{Roster: st.Member, By: st.ID}
	}
	if st.Proof != nil && st.Proof.Roster != d.pledgeHash && !d.unlistedWithoutData(st) {
		return st.Proof
	}
	return nil
}

// choosePlan tries the rules in order, and the first one that applies decides. The rules that can stop a member come
// before all that start one. A rule that does not apply returns an empty Kind.
//
// It implements the rules "one pledge" and "data first".
func (d *decision) choosePlan() (Kind, []Reason) {
	blocked := d.checkBlocked()
	corruption, cause := d.detectCorruption(blocked)
	d.plan.Corruption = corruption
	if d.view.GiveUp != (Hash{}) {
		d.plan.TargetCluster = d.view.GiveUp
		return Expel, nil
	}
	if blocked != nil && corruption == "" {
		return Blocked, blocked
	}
	if kind, r := d.decideOvertaken(); kind != "" {
		return kind, r
	}
	if kind, r := d.decideHistory(); kind != "" {
		return kind, r
	}
	if corruption != "" {
		return d.decideHealing(corruption, cause)
	}
	if kind, r := d.decideMembership(); kind != "" {
		return kind, r
	}
	s, v := d.state, d.view
	switch {
	case s.Discard && v.Data != DataNone:
		// The process died after releasing its pledge, before it moved the member directory aside.
		return Release, nil
	case s.Member:
		return Restart, nil
	case s.Started && v.Ready:
		d.plan.etcdCluster = v.EtcdCluster
		d.plan.etcdMember = v.EtcdMember
		return Settle, nil
	case s.Pledge == nil:
		return d.decideUnpledged()
	}
	d.plan.Roster = s.Pledge
	if len(d.abortedFounders()) >= AbortQuorum(s.Pledge.Voters) {
		return Release, nil
	}
	if s.Started {
		return d.decideStarted()
	}
	return d.decidePledged()
}

// abortedFounders returns the IDs of the founders that will never start the pledged roster.
func (d *decision) abortedFounders() []string {
	var ids []string
	for _, f := range d.state.Pledge.Founders {
		if f.ID == d.state.ID {
			if !d.state.Started && d.state.HasAborted(d.pledgeHash) {
				ids = append(ids, f.ID)
			}
			continue
		}
		for i := range d.view.Nodes {
			if st := d.lastStatus(i); st != nil && st.ID == f.ID && st.rejectsRoster(d.state.Pledge, d.pledgeHash) {
				ids = append(ids, f.ID)
				break
			}
		}
	}
	return ids
}

// decideStarted handles a founder whose member has started, but has not been part of a quorum yet.
func (d *decision) decideStarted() (Kind, []Reason) {
	if r := d.rosterToReject(); r != nil {
		return d.abort(r, nil)
	}
	switch {
	case d.view.Data == DataPresent:
		return Restart, d.explainMissingQuorum()
	case d.plan.Proof != nil:
		return Wait, []Reason{d.explainForeignCluster(d.plan.Proof)}
	default: // the process died during etcd's first start, before the member sent anything
		return Start, nil
	}
}

// decidePledged handles a founder that has not started its member yet.
//
// It implements the rule "all pledge".
func (d *decision) decidePledged() (Kind, []Reason) {
	if d.founderInQuorum() != "" {
		// The cluster has formed with this node as a voter, so start even after an abort.
		return Start, nil
	}
	aborted := d.state.HasAborted(d.pledgeHash)
	if aborted {
		if r := d.rosterToReject(); r != nil {
			return d.abort(r, nil)
		}
		return Wait, d.explainMissingAborts()
	}
	if d.anyFounderStarted() {
		return Start, nil
	}
	pledged := d.pledgedFounders()
	if r := d.checkRosterFailed(pledged); r != nil {
		return d.abort(d.state.Pledge, r)
	}
	if len(pledged) == d.state.Pledge.Voters {
		return Start, nil
	}
	if r := d.rosterToReject(); r != nil {
		return d.abort(r, nil)
	}
	return Wait, d.explainMissingPledges(pledged)
}

func (d *decision) abort(r *Roster, why []Reason) (Kind, []Reason) {
	d.plan.Roster = r
	return Abort, why
}

// founderInQuorum returns the ID of a reachable founder that has been part of a quorum of the pledged roster, or "".
//
// Such a founder proves that all founders have pledged, and that a quorum of them has started. A pledge ends only if so
// many founders abort that no quorum can start, which is now impossible. So this node can safely start too.
//
// It implements the rule "MEMBER, not STARTED".
func (d *decision) founderInQuorum() string {
	for i := range d.view.Nodes {
		if st := d.freshStatus(i); st != nil && st.Member == d.pledgeHash {
			if _, ok := d.state.Pledge.Founder(st.ID); ok {
				return st.ID
			}
		}
	}
	return ""
}

// pledgedFounders returns the IDs of this node and of the founders that share its pledge, at unchanged addresses.
func (d *decision) pledgedFounders() []string {
	var ids []string
	for _, f := range d.state.Pledge.Founders {
		if f.ID == d.state.ID {
			ids = append(ids, f.ID)
			continue
		}
		for i := range d.view.Nodes {
			st := d.freshStatus(i)
			isFounder := st != nil && st.ID == f.ID
			if isFounder && st.isPledgedTo(d.state.Pledge, d.pledgeHash) && st.Advertise == f {
				ids = append(ids, f.ID)
				break
			}
		}
	}
	return ids
}

// rosterToReject returns another node's roster that lists this node but cannot succeed, or nil. Either this node is
// pledged elsewhere, or it has no pledge and the other node has aborted. Without our abort, the other node might never
// be released.
func (d *decision) rosterToReject() *Roster {
	for i := range d.view.Nodes {
		st := d.freshStatus(i)
		if st == nil || st.Pledge == nil {
			continue
		}
		isOurRoster := d.state.Pledge != nil && st.Pledge.Equal(*d.state.Pledge)
		mayBecomeOurs := d.state.Pledge == nil && !st.abortedPledge()
		if isOurRoster || mayBecomeOurs {
			continue
		}
		if _, on := st.Pledge.Founder(d.state.ID); on && !d.hasAborted(st.Pledge) {
			return st.Pledge
		}
	}
	return nil
}

// hasAborted reports whether this node has aborted r, by State.Aborted or State.Floor.
func (d *decision) hasAborted(r *Roster) bool {
	return r.Attempt <= d.state.Floor || (len(d.state.Aborted) > 0 && d.state.HasAborted(r.Hash()))
}

// anyFounderStarted reports whether another founder has started the pledged roster, and that roster still matches
// this node's configuration and addresses.
//
// The first founder to start has seen the pledges of all founders, so this node may start without seeing them itself.
// Waiting for them could last forever: a founder that has since lost its disk has lost its pledge too.
//
// It implements the rule "founder started".
func (d *decision) anyFounderStarted() bool {
	for i := range d.view.Nodes {
		if st := d.freshStatus(i); st != nil && st.Started && st.isPledgedTo(d.state.Pledge, d.pledgeHash) {
			return d.checkPledgeOutdated() == nil
		}
	}
	return false
}

// checkPledgeOutdated returns a reason if this node's configuration or address has changed since its pledge. The node
// must not start its roster then.
func (d *decision) checkPledgeOutdated() []Reason {
	r := d.state.Pledge
	self, _ := r.Founder(d.state.ID)
	configChanged := r.Cluster != d.view.Cluster || r.Voters != d.numFounders() || r.Seeds != d.seedsHash()
	switch {
	case configChanged || d.view.JoinOnly:
		return []Reason{{Code: "pledge-outdated", Roster: d.pledgeHash}}
	case self != d.view.Advertise:
		return []Reason{{Code: "pledge-moved", Roster: d.pledgeHash, Ours: self.PeerURL, Theirs: d.view.Advertise.PeerURL}}
	}
	return nil
}

// checkRosterFailed returns why this node should abort its roster, or nil if that can still succeed.
func (d *decision) checkRosterFailed(pledged []string) []Reason {
	if r := d.checkPledgeOutdated(); r != nil {
		return r
	}
	for _, f := range d.state.Pledge.Founders {
		if f.ID == d.state.ID || slices.Contains(pledged, f.ID) {
			continue
		}
		if why, lost := d.checkFounderLost(f); lost {
			why.Roster = d.pledgeHash
			return []Reason{why}
		}
	}
	if d.rosterLostSeedMajority() {
		return []Reason{{Code: "founder-renamed", Roster: d.pledgeHash}}
	}
	return nil
}

// checkFounderLost reports whether, and why, f can no longer help to start the pledged roster.
func (d *decision) checkFounderLost(f Founder) (Reason, bool) {
	for i := range d.view.Nodes {
		n := &d.view.Nodes[i]
		if n.ID != f.ID {
			if st := d.freshStatus(i); st != nil && st.Advertise.Gossip == f.Gossip {
				return Reason{Code: "founder-replaced", Nodes: []NodeRef{d.ref(f.ID)}, Addr: f.Gossip, Theirs: st.ID}, true
			}
			continue
		}
		if n.Silent {
			return Reason{Code: "founder-silent", Nodes: []NodeRef{d.ref(f.ID)}, Addr: f.RPC, Duration: n.UnreachableFor}, true
		}
		st := d.lastStatus(i)
		if st == nil {
			continue
		}
		if st.rejectsRoster(d.state.Pledge, d.pledgeHash) {
			return Reason{Code: "founder-aborted", Nodes: []NodeRef{d.ref(f.ID)}}, true
		}
		if !n.Fresh {
			continue
		}
		moved := st.Advertise != f
		configDiffers := st.Voters != d.view.Voters || st.Seeds != d.seedsHash() || st.JoinOnly
		switch {
		case st.Pledge != nil && !st.Pledge.Equal(*d.state.Pledge):
			return Reason{Code: "founder-elsewhere", Nodes: []NodeRef{d.ref(f.ID)}}, true
		case moved || configDiffers:
			return Reason{Code: "founder-changed", Nodes: []NodeRef{d.ref(f.ID)}, Ours: f.PeerURL, Theirs: st.Advertise.PeerURL}, true
		}
	}
	return Reason{}, false
}

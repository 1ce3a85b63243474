package rules

import (
	"cmp"
	"slices"
)

// raft assumes that a disk keeps what it has synced, and cannot notice a rollback. So the nodes compare their logs in
// every round. The rule numbers refer to "Rolled-back disks" in DESIGN.md.
//
// If the comparison stops a member, a saved Supersession keeps it stopped across restarts. If Supersession.Ours is 0,
// the member only lacks writes, and may resume automatically. Otherwise an operator must choose whose data to keep.

// decideHistory stops a member whose log has lost committed entries, or conflicts with another member's. The Kind is
// empty if the member may run.
func (d *decision) decideHistory() (Kind, []Reason) {
	stop := d.state.Superseded
	if d.plan.released || (stop != nil && d.rivalDiscardedData(stop)) {
		d.plan.released = true
		stop = nil
	}
	hasLog := d.state.Member && d.view.Log != nil && d.plan.Corruption != CorruptionMissing
	awaitsChoice := stop != nil && stop.Ours > 0
	if hasLog && !awaitsChoice {
		stop = d.compareLogs(stop)
	}
	if stop != nil {
		return d.supersede(stop)
	}
	return "", nil
}

// compareLogs returns why this member must stop or stay stopped, or nil. stop is the saved Supersession, if any.
func (d *decision) compareLogs(stop *Supersession) *Supersession {
	if sup := d.checkLogConflict(); sup != nil {
		return sup
	}
	d.plan.Soon = stop != nil || d.lagsWithoutLeader()
	if stop != nil {
		if !d.canResume(stop) {
			return stop
		}
		d.plan.released = true
		return nil
	}
	if sup := d.checkLostCommits(); sup != nil {
		return sup
	}
	if d.isCatchingUp() {
		d.plan.CatchUp = d.view.CatchUp
	}
	d.warnOfStoppedMember()
	return nil
}

// comparableLogs returns this round's answers of the members whose logs can be compared with this node's.
func (d *decision) comparableLogs() (all []*PeerStatus) {
	for i := range d.view.Nodes {
		if st := d.freshStatus(i); st != nil && d.isComparable(st) {
			all = append(all, st)
		}
	}
	return all
}

// logOf returns this round's answer of that member, or nil if the member is unreachable or its log cannot be compared.
func (d *decision) logOf(member RaftID) *PeerStatus {
	for _, st := range d.comparableLogs() {
		if st.History.Member == member {
			return st
		}
	}
	return nil
}

func (d *decision) isComparable(st *PeerStatus) bool {
	if d.view.Log == nil || st.History == nil {
		return false
	}
	return st.History.Cluster == d.view.Log.Cluster && st.History.Member != d.view.Log.Member
}

func (d *decision) hasLeader() bool { return d.view.Leads || d.leader() != nil }

// commitPosition returns the last entry that h's member knows to be committed. The term may be too low.
//
// For a truncated log that is the applied entry, but only while there is no leader: the database stores its applied
// index without a checksum, and a flipped bit there must not stop a working cluster.
func (d *decision) commitPosition(h *History) Position {
	if h.isTruncated() && !d.hasLeader() {
		return Position{Index: h.Applied.Index, Term: h.Applied.Term}
	}
	return Position{Index: h.Committed, Term: h.lastCommitted().Term}
}

// lagsWithoutLeader reports whether this member lacks a committed entry while there is no leader. The logs should then
// be compared again soon, so that the voters that lack the entry stop before they elect a leader.
func (d *decision) lagsWithoutLeader() bool {
	hasMore := func(st *PeerStatus) bool { return d.view.Log.lacks(d.commitPosition(st.History)) }
	return !d.hasLeader() && slices.ContainsFunc(d.comparableLogs(), hasMore)
}

// checkLostCommits implements rule 1: voters stop if a quorum of them lacks a committed entry. Quorums overlap, so at
// least one has lost it from its disk. If they kept running, they could elect a leader without the entry.
//
// A log proves a loss, rather than lag, only if it was read after the commit. The local log is read after the round, so
// it is checked against this round's commits. Other logs are checked only against those of the previous round.
//
// It implements the rules "lost commits" and "read later".
func (d *decision) checkLostCommits() *Supersession {
	logs := d.comparableLogs()
	for _, st := range logs {
		if d.quorumLacks(st.History, nil) {
			return d.supersedeForLostCommits(st)
		}
	}
	for _, st := range d.view.Earlier {
		if !d.isComparable(st) || !d.quorumLacks(st.History, logs) {
			continue
		}
		hasItsTurn := d.isCatchingUp() && d.laggingVotersBelowQuorum(d.findSource(st, d.commitPosition(st.History).Index), d.view.CatchUp, noClaim)
		if !hasItsTurn {
			return d.supersedeForLostCommits(st)
		}
	}
	return nil
}

// quorumLacks reports whether this voter, together with voters among others, forms a quorum that lacks the last
// committed entry of reference.
func (d *decision) quorumLacks(reference *History, others []*PeerStatus) bool {
	entry := d.commitPosition(reference)
	votesWithout := func(h *History) bool { return reference.hasVoter(h.Member) && !h.isTruncated() && h.lacks(entry) }
	lacking := 1
	for _, st := range others {
		if votesWithout(st.History) {
			lacking++
		}
	}
	return votesWithout(d.view.Log) && lacking >= reference.quorum()
}

func (d *decision) supersedeForLostCommits(st *PeerStatus) *Supersession {
	index := d.commitPosition(st.History).Index
	sup := d.supersedeBy(st, 0, index-min(d.view.Log.End, index-1))
	sup.Index = index
	return sup
}

// canResume implements rule 2. A voter that has stopped for lack of committed entries normally resumes if:
//
//   - A running voter has the missing entries.
//   - This voter's log is proven to be a prefix of the running voter's log.
//   - It is this voter's turn (see laggingVotersBelowQuorum). If the stopped voters all started at once, they could
//     form a majority, and elect a leader that lacks the entries.
//
// Two stopped voters could each see that the other is stopped, and both start. To prevent that, a voter first claims
// its turn by setting CatchUp in its answers, and starts only after a later round. If two voters claim at once, at
// least one sees the other's claim. If they cannot both start, the voter with the higher raft ID withdraws its claim.
//
// It implements the rule "proof".
func (d *decision) canResume(sup *Supersession) bool {
	own, need := d.view.Log, d.catchUpIndex(sup)
	source := d.findSource(d.logOf(sup.Member), need)
	switch {
	case own.isTruncated(): // no member starts on a truncated log anyway
		return true
	case source == nil:
		return false
	case d.plan.Corruption != "": // a corrupt member never starts; ending the stop lets its node replace the data
		return d.healthyQuorum() != nil
	case d.hasRecoveredCommits(source, need):
		return true
	case !own.isPrefixOf(source.History):
		return false
	}
	lowerClaim := func(st *PeerStatus) bool { return anyClaim(st) && st.History.Member < own.Member }
	if d.laggingVotersBelowQuorum(source, need, lowerClaim) {
		d.plan.CatchUp = need
	}
	claimedBefore := d.view.CatchUp != 0
	return claimedBefore && d.laggingVotersBelowQuorum(source, need, anyClaim)
}

// hasRecoveredCommits reports whether this stopped member has the missing entries after all. A member runs until the
// decision to stop is saved; meanwhile it receives entries, and may even be elected. Its log must contain the source's
// last committed entry, and that must reach need and every other voter's PeerStatus.CatchUp.
func (d *decision) hasRecoveredCommits(source *PeerStatus, need uint64) bool {
	for _, st := range d.comparableLogs() {
		need = max(need, st.CatchUp)
	}
	last := source.History.lastCommitted()
	return last.Index >= need && slices.Contains(d.view.Log.Found, last)
}

func anyClaim(st *PeerStatus) bool { return st.CatchUp != 0 }

func noClaim(*PeerStatus) bool { return false }

// isCatchingUp reports whether this member has resumed, but has not reached its catch-up index yet.
func (d *decision) isCatchingUp() bool {
	return d.plan.Corruption == "" && d.view.Log.Committed < d.view.CatchUp
}

// catchUpIndex returns the highest index that this stopped member knows to be committed. The next leader must have it.
func (d *decision) catchUpIndex(sup *Supersession) uint64 {
	need := d.lostIndex(sup)
	for _, st := range d.view.Earlier {
		if d.isComparable(st) {
			need = max(need, d.commitPosition(st.History).Index)
		}
	}
	return need
}

// lostIndex returns the index of the committed entry that this member lacked when it stopped. An older build did not
// save that index, only the number of missing entries.
func (d *decision) lostIndex(sup *Supersession) uint64 {
	return cmp.Or(sup.Index, d.view.End.Index+sup.Theirs)
}

// findSource returns a running voter that has committed the index need, or nil. Its log must agree with that of by,
// the member that revealed the loss. A voter whose log provably extends ours is preferred.
func (d *decision) findSource(by *PeerStatus, need uint64) (found *PeerStatus) {
	if by == nil {
		return nil
	}
	for _, st := range d.comparableLogs() {
		h := st.History
		works := st.RunningID != 0 && st.isActiveMember() && st.Corruption == ""
		// Compare "need" with the commit index, not with h.End: an uncommitted entry may be a different write.
		hasWrites := h.Committed >= need && !h.contradicts(by.History)
		if !works || !hasWrites || !h.hasVoter(h.Member) {
			continue
		}
		if found == nil || d.view.Log.isPrefixOf(h) {
			found = st
		}
	}
	return found
}

// laggingVotersBelowQuorum implements rule 3. It reports whether the voters that lack the index need and may be
// running, including this one, are fewer than a quorum. Every quorum then includes a voter with the lost writes, which
// never votes for a candidate without them.
//
// An unreachable voter counts as running. So does a stopped one for which claims is true, since it may be about to
// start.
//
// It implements the rule "resume in turns".
func (d *decision) laggingVotersBelowQuorum(source *PeerStatus, need uint64, claims func(*PeerStatus) bool) bool {
	if source == nil {
		return false
	}
	long, mayRun := source.History, 0
	for _, id := range long.Voters {
		st := d.logOf(id)
		if st == nil {
			if !d.reportsNoLog(source.List, id) {
				mayRun++
			}
			continue
		}
		caughtUp := st.History.Committed >= need && !st.History.contradicts(long)
		staysStopped := st.SupersededBy != (Hash{}) && st.RunningID == 0 && !claims(st)
		if !caughtUp && !staysStopped && !st.History.isTruncated() {
			mayRun++
		}
	}
	return mayRun < long.quorum()
}

// reportsNoLog reports whether the member cannot be running, since its node applies again or cannot read its files.
func (d *decision) reportsNoLog(list []ListEntry, member RaftID) bool {
	return slices.ContainsFunc(list, func(e ListEntry) bool {
		st := d.statusOf(e.Node)
		if e.ID != member || st == nil {
			return false
		}
		return st.Applies || isUnreadable(st.Corruption)
	})
}

// statusOf returns this round's answer of the node with that ID, or nil.
func (d *decision) statusOf(id string) *PeerStatus {
	for i := range d.view.Nodes {
		if st := d.freshStatus(i); st != nil && st.ID == id {
			return st
		}
	}
	return nil
}

// checkLogConflict implements rule 4: a member stops if its committed entries conflict with another member's.
//
// As an exception, this member keeps running if both of these conditions hold:
//
//   - The voters that are not known to contradict this member are a majority.
//   - This member's log is at least as long as the committed part of each contradicting log. With a shorter log, this
//     member would issue revisions that the other member has already issued. Revisions serve as fencing tokens, so they
//     must not repeat.
//
// It implements the rule "log conflict".
func (d *decision) checkLogConflict() *Supersession {
	own := d.view.Log
	var longest *Supersession
	agree := len(own.Voters)
	shorter := false
	for _, st := range d.comparableLogs() {
		at := own.divergesAt(st.History)
		if at == 0 {
			continue
		}
		if own.hasVoter(st.History.Member) {
			agree--
		}
		shorter = shorter || own.End < st.History.Committed
		sup := d.supersedeBy(st, committedSince(own, at), committedSince(st.History, at))
		if longest == nil || sup.Theirs > longest.Theirs {
			longest = sup
		}
	}
	hasMajority := agree >= own.quorum()
	if longest != nil && hasMajority && !shorter {
		r := d.explainSupersession(longest)
		r.Code = "history-differs-there"
		d.plan.Notices = append(d.plan.Notices, r)
		return nil
	}
	return longest
}

// committedSince counts the committed entries from index at onwards. The result is at least 1.
func committedSince(h *History, at uint64) uint64 { return max(h.Committed, at) - at + 1 }

// rivalDiscardedData implements rule 5: a member resumes once the node that it stopped in favour of has discarded its
// data. An unreachable node proves nothing. Neither does an answer without a log, since that may only be unreadable.
//
// It implements the rule "the stop stays".
func (d *decision) rivalDiscardedData(sup *Supersession) bool {
	st := d.statusOf(sup.By)
	if st == nil {
		return false
	}
	gaveUpItsData := st.Applies && st.TargetCluster == sup.Cluster
	hasNewMember := d.isComparable(st) && st.History.Member != sup.Member
	return gaveUpItsData || hasNewMember
}

// warnOfStoppedMember warns the operator if another member has stopped and lacks some of this member's committed
// writes. The warning is added to the plan only while the cluster has no leader.
func (d *decision) warnOfStoppedMember() {
	own := d.view.Log
	if d.hasLeader() || d.plan.Corruption != "" {
		return
	}
	for _, st := range d.comparableLogs() {
		lacksOurWrites := st.History.End < own.Committed && !own.contradicts(st.History)
		if st.SupersededBy == d.cluster() && lacksOurWrites {
			d.plan.Notices = append(d.plan.Notices, Reason{Code: "history-lost-there", Nodes: []NodeRef{d.ref(st.ID)},
				Have: int(own.Committed - st.History.End), Cure: d.adviseLostCommits()})
			return
		}
	}
}

func (d *decision) supersedeBy(st *PeerStatus, ours, theirs uint64) *Supersession {
	return &Supersession{Cluster: d.cluster(), By: st.ID, Name: st.Name, Member: st.History.Member, Ours: ours, Theirs: theirs}
}

func (d *decision) explainSupersession(sup *Supersession) Reason {
	by := d.ref(sup.By)
	by.Name = cmp.Or(by.Name, sup.Name)
	r := Reason{Code: "taken-over", Nodes: []NodeRef{by}, Roster: sup.Cluster, Have: int(sup.Ours), Want: int(sup.Theirs)}
	switch {
	case sup.Member != 0 && sup.Ours == 0:
		r.Code = "history-lost"
		r.Cure = d.adviseLostCommits()
	case sup.Member != 0:
		r.Code = "history-differs"
		r.Cure = d.adviseLogConflict(sup, r)
	default:
		r.Cure = d.adviseTakenOver()
	}
	return r
}

// Disputed reports whether this node has stopped in favour of a member that has reported its log in this round. An
// operator may then discard this node's data although the cluster has no leader.
func Disputed(s State, v View) bool {
	d := newDecision(&s, &v)
	return s.Superseded != nil && s.Superseded.Member != 0 && d.logOf(s.Superseded.Member) != nil
}

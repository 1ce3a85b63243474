package rules

import (
	"cmp"
	"slices"
)

// raft assumes that a disk keeps what it has synced, and cannot notice a rollback. So the nodes compare their logs in
// every round. The rule numbers refer to "Rolled-back disks" in DESIGN.md.
//
// If the comparison stops a member, a saved Yield keeps it stopped across restarts. If Yield.Ours is 0, the member only
// lacks writes, and may resume automatically. Otherwise an operator must choose whose data to keep.

// decideHistory stops a member whose log has lost committed entries, or conflicts with another member's. The Kind is
// empty if the member may run.
func (d *decision) decideHistory() (Kind, []Reason) {
	stop := d.state.Yields
	if d.plan.released || (stop != nil && d.rivalDiscardedData(stop)) {
		d.plan.released = true
		stop = nil
	}
	hasLog := d.state.Member && d.view.Log != nil && d.plan.Damage != DamageMissing
	awaitsChoice := stop != nil && stop.Ours > 0
	if hasLog && !awaitsChoice {
		stop = d.compareLogs(stop)
	}
	if stop != nil {
		return d.yield(stop)
	}
	return "", nil
}

// compareLogs returns why this member must stop or stay stopped, or nil. stop is the saved Yield, if any.
func (d *decision) compareLogs(stop *Yield) *Yield {
	if y := d.checkLogConflict(); y != nil {
		return y
	}
	d.plan.Soon = stop != nil || d.lagsWithoutLeader()
	if stop != nil {
		if !d.canResume(stop) {
			return stop
		}
		d.plan.released = true
		return nil
	}
	if y := d.checkLostCommits(); y != nil {
		return y
	}
	if d.isCatchingUp() {
		d.plan.CatchUp = d.view.CatchUp
	}
	d.warnOfStoppedMember()
	return nil
}

// comparableLogs returns this round's answers of the members whose logs can be compared with this node's.
func (d *decision) comparableLogs() (all []*Answer) {
	for i := range d.view.Nodes {
		if a := d.freshAnswer(i); a != nil && d.isComparable(a) {
			all = append(all, a)
		}
	}
	return all
}

// logOf returns this round's answer of that member, or nil if the member is unreachable or its log cannot be compared.
func (d *decision) logOf(member RaftID) *Answer {
	for _, a := range d.comparableLogs() {
		if a.History.Member == member {
			return a
		}
	}
	return nil
}

func (d *decision) isComparable(a *Answer) bool {
	if d.view.Log == nil || a.History == nil {
		return false
	}
	return a.History.Cluster == d.view.Log.Cluster && a.History.Member != d.view.Log.Member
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
	hasMore := func(a *Answer) bool { return d.view.Log.lacks(d.commitPosition(a.History)) }
	return !d.hasLeader() && slices.ContainsFunc(d.comparableLogs(), hasMore)
}

// checkLostCommits implements rule 1: voters stop if a quorum of them lacks a committed entry. Quorums overlap, so at
// least one has lost it from its disk. If they kept running, they could elect a leader without the entry.
//
// A log proves a loss, rather than lag, only if it was read after the commit. The local log is read after the round, so
// it is checked against this round's commits. Other logs are checked only against those of the previous round.
//
// It implements the rules "lost commits" and "read later".
func (d *decision) checkLostCommits() *Yield {
	logs := d.comparableLogs()
	for _, a := range logs {
		if d.quorumLacks(a.History, nil) {
			return d.yieldForLostCommits(a)
		}
	}
	for _, a := range d.view.Earlier {
		if !d.isComparable(a) || !d.quorumLacks(a.History, logs) {
			continue
		}
		hasItsTurn := d.isCatchingUp() && d.laggingVotersBelowQuorum(d.findSource(a, d.commitPosition(a.History).Index), d.view.CatchUp, noClaim)
		if !hasItsTurn {
			return d.yieldForLostCommits(a)
		}
	}
	return nil
}

// quorumLacks reports whether this voter, together with voters among others, forms a quorum that lacks the last
// committed entry of reference.
func (d *decision) quorumLacks(reference *History, others []*Answer) bool {
	entry := d.commitPosition(reference)
	votesWithout := func(h *History) bool { return reference.hasVoter(h.Member) && !h.isTruncated() && h.lacks(entry) }
	lacking := 1
	for _, a := range others {
		if votesWithout(a.History) {
			lacking++
		}
	}
	return votesWithout(d.view.Log) && lacking >= reference.quorum()
}

func (d *decision) yieldForLostCommits(a *Answer) *Yield {
	index := d.commitPosition(a.History).Index
	y := d.yieldTo(a, 0, index-min(d.view.Log.End, index-1))
	y.Index = index
	return y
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
func (d *decision) canResume(y *Yield) bool {
	own, need := d.view.Log, d.catchUpIndex(y)
	source := d.findSource(d.logOf(y.Member), need)
	switch {
	case own.isTruncated(): // no member starts on a truncated log anyway
		return true
	case source == nil:
		return false
	case d.plan.Damage != "": // a corrupt member never starts; ending the stop lets its node replace the data
		return d.healthyQuorum() != nil
	case d.hasRecoveredCommits(source, need):
		return true
	case !own.isPrefixOf(source.History):
		return false
	}
	lowerClaim := func(a *Answer) bool { return anyClaim(a) && a.History.Member < own.Member }
	if d.laggingVotersBelowQuorum(source, need, lowerClaim) {
		d.plan.CatchUp = need
	}
	claimedBefore := d.view.CatchUp != 0
	return claimedBefore && d.laggingVotersBelowQuorum(source, need, anyClaim)
}

// hasRecoveredCommits reports whether this stopped member has the missing entries after all. A member runs until the
// decision to stop is saved; meanwhile it receives entries, and may even be elected. Its log must contain the source's
// last committed entry, and that must reach need and every other voter's Answer.CatchUp.
func (d *decision) hasRecoveredCommits(source *Answer, need uint64) bool {
	for _, a := range d.comparableLogs() {
		need = max(need, a.CatchUp)
	}
	last := source.History.lastCommitted()
	return last.Index >= need && slices.Contains(d.view.Log.Found, last)
}

func anyClaim(a *Answer) bool { return a.CatchUp != 0 }

func noClaim(*Answer) bool { return false }

// isCatchingUp reports whether this member has resumed, but has not reached its catch-up index yet.
func (d *decision) isCatchingUp() bool {
	return d.plan.Damage == "" && d.view.Log.Committed < d.view.CatchUp
}

// catchUpIndex returns the highest index that this stopped member knows to be committed. The next leader must have it.
func (d *decision) catchUpIndex(y *Yield) uint64 {
	need := d.lostIndex(y)
	for _, a := range d.view.Earlier {
		if d.isComparable(a) {
			need = max(need, d.commitPosition(a.History).Index)
		}
	}
	return need
}

// lostIndex returns the index of the committed entry that this member lacked when it stopped. An older build did not
// save that index, only the number of missing entries.
func (d *decision) lostIndex(y *Yield) uint64 { return cmp.Or(y.Index, d.view.End.Index+y.Theirs) }

// findSource returns a running voter that has committed the index need, or nil. Its log must agree with that of by,
// the member that revealed the loss. A voter whose log provably extends ours is preferred.
func (d *decision) findSource(by *Answer, need uint64) (found *Answer) {
	if by == nil {
		return nil
	}
	for _, a := range d.comparableLogs() {
		h := a.History
		works := a.Runs != 0 && a.isActiveMember() && a.Damage == ""
		// Compare "need" with the commit index, not with h.End: an uncommitted entry may be a different write.
		hasWrites := h.Committed >= need && !h.contradicts(by.History)
		if !works || !hasWrites || !h.hasVoter(h.Member) {
			continue
		}
		if found == nil || d.view.Log.isPrefixOf(h) {
			found = a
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
func (d *decision) laggingVotersBelowQuorum(source *Answer, need uint64, claims func(*Answer) bool) bool {
	if source == nil {
		return false
	}
	long, mayRun := source.History, 0
	for _, id := range long.Voters {
		a := d.logOf(id)
		if a == nil {
			if !d.reportsNoLog(source.List, id) {
				mayRun++
			}
			continue
		}
		caughtUp := a.History.Committed >= need && !a.History.contradicts(long)
		staysStopped := a.Yields != (Hash{}) && a.Runs == 0 && !claims(a)
		if !caughtUp && !staysStopped && !a.History.isTruncated() {
			mayRun++
		}
	}
	return mayRun < long.quorum()
}

// reportsNoLog reports whether the member cannot be running, since its node applies again or cannot read its files.
func (d *decision) reportsNoLog(list []ListEntry, member RaftID) bool {
	return slices.ContainsFunc(list, func(e ListEntry) bool {
		a := d.answerOf(e.Node)
		if e.ID != member || a == nil {
			return false
		}
		return a.Applies || isUnreadable(a.Damage)
	})
}

// answerOf returns this round's answer of the node with that ID, or nil.
func (d *decision) answerOf(id string) *Answer {
	for i := range d.view.Nodes {
		if a := d.freshAnswer(i); a != nil && a.ID == id {
			return a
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
func (d *decision) checkLogConflict() *Yield {
	own := d.view.Log
	var longest *Yield
	agree := len(own.Voters)
	shorter := false
	for _, a := range d.comparableLogs() {
		at := own.divergesAt(a.History)
		if at == 0 {
			continue
		}
		if own.hasVoter(a.History.Member) {
			agree--
		}
		shorter = shorter || own.End < a.History.Committed
		y := d.yieldTo(a, committedSince(own, at), committedSince(a.History, at))
		if longest == nil || y.Theirs > longest.Theirs {
			longest = y
		}
	}
	hasMajority := agree >= own.quorum()
	if longest != nil && hasMajority && !shorter {
		r := d.explainYield(longest)
		r.Code = "history-differs-there"
		d.plan.Notices = append(d.plan.Notices, r)
		return nil
	}
	return longest
}

// committedSince counts the committed entries from index at onwards. The result is at least 1.
func committedSince(h *History, at uint64) uint64 { return max(h.Committed, at) - at + 1 }

// rivalDiscardedData implements rule 5: a member resumes once the node that it yielded to has discarded its data. An
// unreachable node proves nothing. Neither does an answer without a log, since that may only be unreadable.
//
// It implements the rule "the stop stays".
func (d *decision) rivalDiscardedData(y *Yield) bool {
	a := d.answerOf(y.By)
	if a == nil {
		return false
	}
	gaveUpItsData := a.Applies && a.Home == y.Home
	hasNewMember := d.isComparable(a) && a.History.Member != y.Member
	return gaveUpItsData || hasNewMember
}

// warnOfStoppedMember warns the operator if another member has stopped and lacks some of this member's committed
// writes. The warning is added to the plan only while the cluster has no leader.
func (d *decision) warnOfStoppedMember() {
	own := d.view.Log
	if d.hasLeader() || d.plan.Damage != "" {
		return
	}
	for _, a := range d.comparableLogs() {
		lacksOurWrites := a.History.End < own.Committed && !own.contradicts(a.History)
		if a.Yields == d.home() && lacksOurWrites {
			d.plan.Notices = append(d.plan.Notices, Reason{Code: "history-lost-there", Nodes: []NodeRef{d.ref(a.ID)},
				Have: int(own.Committed - a.History.End), Cure: d.adviseLostCommits()})
			return
		}
	}
}

func (d *decision) yieldTo(a *Answer, ours, theirs uint64) *Yield {
	return &Yield{Home: d.home(), By: a.ID, Name: a.Name, Member: a.History.Member, Ours: ours, Theirs: theirs}
}

func (d *decision) explainYield(y *Yield) Reason {
	by := d.ref(y.By)
	by.Name = cmp.Or(by.Name, y.Name)
	r := Reason{Code: "taken-over", Nodes: []NodeRef{by}, Roster: y.Home, Have: int(y.Ours), Want: int(y.Theirs)}
	switch {
	case y.Member != 0 && y.Ours == 0:
		r.Code = "history-lost"
		r.Cure = d.adviseLostCommits()
	case y.Member != 0:
		r.Code = "history-differs"
		r.Cure = d.adviseLogConflict(y, r)
	default:
		r.Cure = d.adviseTakenOver()
	}
	return r
}

// Disputed reports whether this node has yielded to a member that has reported its log in this round. An operator
// may then discard this node's data although the cluster has no leader.
func Disputed(s State, v View) bool {
	d := decision{state: &s, view: &v}
	return s.Yields != nil && s.Yields.Member != 0 && d.logOf(s.Yields.Member) != nil
}

package rules

import (
	"cmp"
	"slices"
)

// raft assumes that a disk keeps what it has synced. A disk that is rolled back to an earlier state breaks that
// assumption, and raft cannot notice it. The committed entries that such a disk no longer has are the "lost writes". To
// detect lost writes, the nodes compare their logs in every round. In a round, a node asks every other node for an
// Answer. The rule numbers in this file refer to "A disk that is set back" in docs/disks.md.
//
// If the comparison stops a member, the node saves a Yield. That record keeps the member stopped after a restart.
// Yield.Ours counts the committed entries that only the stopped member has. If Ours is 0, the member only lacks writes,
// and may start again automatically. Otherwise an operator must choose whose data to keep.
//
// In the methods, d.s is this node's saved state, and d.v is what it sees in this round; d.v.Log describes its own log.
// A log is "torn" if it has lost entries that the member's database has already applied. No member starts on a torn
// log.

// The method decideHistory decides whether this member must stop because its log has lost committed entries, or contradicts
// another member's log. The returned Kind is empty if the member may keep running.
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

// compareLogs returns a Yield, the record of why this member must stop or stay stopped. It returns nil if the member
// may run. The parameter stop is the saved Yield if the member has already stopped because it lacks writes, and
// otherwise nil.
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

// logOf returns this round's answer of that member, or nil if the member is silent or its log cannot be compared.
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

// The method commitPosition returns the last entry that a member knows to be committed. The parameter h describes that
// member's log. The returned term may be lower than the entry's real term.
//
// A log is "torn" if the member's database has applied an entry beyond the end of the log. For a torn log, the result
// is that applied entry, but only while the cluster has no leader. The reason for this limit is that the database
// stores its applied index without a checksum. A flipped bit in that index must not stop a working cluster.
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

// The method checkLostCommits returns the record of why this member must stop, or nil if it may run. It implements rule 1 in
// docs/disks.md: voters stop if a majority of them lack an entry that another member knows to be committed. A majority
// once stored that entry, and any two majorities overlap. So at least one of these voters has lost the entry from its
// disk. If they kept running, they could elect a leader and continue without the entry.
//
// A log that lacks the entry proves a loss only if the log was read after the entry was committed. Otherwise the log
// may just lag. This node reads its own log after the round, so it checks its own log against the commits in this
// round's answers. The other voters read their logs during the round. So this node checks their logs only against the
// commits in the previous round's answers (d.v.Earlier).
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

// quorumLacks reports whether a quorum of voters lacks the last committed entry of another member. That member's log is
// the parameter "has". The quorum must include this member. Another voter counts only if its answer is in the slice
// "others".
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

// The method canResume reports whether this voter may start again, after it has stopped because it lacks committed
// entries. It implements rule 2 in docs/disks.md. Normally there are three conditions:
//
//   - A running voter has the missing entries.
//   - This voter's log is proven to be a prefix of the running voter's log.
//   - It is this voter's turn (see laggingVotersBelowQuorum). If the stopped voters all started at once, they could form a majority, and
//     elect a leader that lacks the entries.
//
// Two stopped voters could each see that the other is stopped, and both start. To prevent that, a voter first claims
// its turn by setting CatchUp in its answers, and starts only after a later round. If two voters claim at once, at
// least one sees the other's claim. If they cannot both start, the voter with the higher raft ID withdraws its claim.
func (d *decision) canResume(y *Yield) bool {
	own, need := d.view.Log, d.catchUpIndex(y)
	source := d.findSource(d.logOf(y.Member), need)
	switch {
	case own.isTruncated(): // the stop can end, since no member starts on a torn log anyway
		return true
	case source == nil:
		return false
	case d.plan.Damage != "": // a damaged member never starts; ending the stop lets its node replace the data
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

// hasRecoveredCommits reports whether this stopped member now has the "lost writes", the committed entries that it was found
// to lack. If so, the member may start again at once. The case arises because a member keeps running until its node has
// saved the decision to stop. In that time the member receives entries, and may even be elected.
//
// The parameter source is the answer of a running voter. The result is true if the source's last committed entry meets
// three conditions:
//
//   - This member's log contains the entry.
//   - The entry's index is at least "need", the index of the last lost write that this member knows of.
//   - The entry's index is at least every other voter's catch-up target (Answer.CatchUp).
func (d *decision) hasRecoveredCommits(source *Answer, need uint64) bool {
	for _, a := range d.comparableLogs() {
		need = max(need, a.CatchUp)
	}
	last := source.History.lastCommitted()
	return last.Index >= need && slices.Contains(d.view.Log.Found, last)
}

func anyClaim(a *Answer) bool { return a.CatchUp != 0 }

func noClaim(*Answer) bool { return false }

// isCatchingUp reports whether this member has been allowed to restart, but is still catching up. It applies to a member
// that had stopped because it lacked committed entries.
func (d *decision) isCatchingUp() bool {
	return d.plan.Damage == "" && d.view.Log.Committed < d.view.CatchUp
}

// The method catchUpIndex returns the highest log index that this stopped member knows to be committed in the cluster. The
// next leader must have all entries up to that index.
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

// The method findSource looks for a running voter that can supply the committed entries which this member has lost. It
// returns that voter's answer, or nil. The parameter "need" is the index of the last lost entry. The parameter "by" is
// the answer of the member whose log revealed the loss. If that member has not answered, "by" and the result are nil.
//
// The voter must have committed that index, and its log must not contradict the log that revealed the loss. If several
// voters qualify, the method prefers a voter whose log is proven to have this node's log as a prefix.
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

// laggingVotersBelowQuorum implements rule 3 in docs/disks.md: voters that have lost committed writes restart in turns. It counts the
// voters that lack those writes and may be running, always including this member. It reports whether the count is below
// a majority. If so, every quorum includes a voter that has the writes, and that voter never votes for a candidate
// without them. The parameter need is the index of the last lost write. The parameter source is the answer of a voter
// that has that write.
//
// A voter that does not answer counts as running. A stopped voter counts as running too if it may be about to start.
// The callback "claims" decides that from the voter's answer.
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

// reportsNoLog reports whether the given member has no usable log, according to its node's answer. Either the node
// asks to join as a new member, or its files are broken or missing. In both cases the member cannot be running.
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

// The method checkLogConflict returns the record of why this member must stop, or nil if it may run. It implements rule 4
// in docs/disks.md: a member stops if its committed entries conflict with those of another member.
//
// As an exception, this member keeps running if both of these conditions hold:
//
//   - The voters that are not known to contradict this member are a majority.
//   - This member's log is at least as long as the committed part of each contradicting log. With a shorter log, this
//     member would issue revisions that the other member has already issued. Revisions serve as fencing tokens, so they
//     must not repeat.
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

// The function committedSince counts the committed entries of the log h from the index "at" onwards. The result is at least 1.
func committedSince(h *History, at uint64) uint64 { return max(h.Committed, at) - at + 1 }

// The method rivalDiscardedData reports whether the machine y.By has given up its data. This member has stopped because of that
// machine's log, and may run again if the result is true. This is rule 5 in docs/disks.md.
//
// The machine has given up its data if it asks to join the cluster anew, or already has a member with another raft ID.
// A machine that does not answer proves nothing. Neither does an answer without a log, since the log may only be
// unreadable.
func (d *decision) rivalDiscardedData(y *Yield) bool {
	a := d.answerOf(y.By)
	if a == nil {
		return false
	}
	gaveUpItsData := a.Applies && a.Home == y.Home
	hasNewMember := d.isComparable(a) && a.History.Member != y.Member
	return gaveUpItsData || hasNewMember
}

// warnOfStoppedMember warns the operator if another member has stopped and lacks some of this member's committed writes.
// The warning is added to the plan only while the cluster has no leader.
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

// explainYield returns the reason for which the node has stopped.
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

// Disputed reports whether two conditions hold: this node has stopped because of another member's log, and that
// member's node has sent a summary of its log in this round. An operator may then discard this node's data, even though
// the cluster has no leader.
func Disputed(s State, v View) bool {
	d := decision{state: &s, view: &v}
	return s.Yields != nil && s.Yields.Member != 0 && d.logOf(s.Yields.Member) != nil
}

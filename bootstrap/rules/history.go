package rules

import (
	"cmp"
	"slices"
)

// raft assumes that a disk keeps what it has synced. A disk that is rolled back to an earlier state breaks that
// assumption, and raft cannot notice it. The committed entries that such a disk no longer has are the "lost writes". To
// detect them, the nodes compare their logs themselves. They do so in each round, in which a node asks every other node
// for an Answer. The numbered rules are those of "A disk that is set back" in docs/disks.md.
//
// If the comparison stops a member, the node saves a Yield, a record of the stop, so the member stays stopped after a
// restart. Yield.Ours counts the committed entries that only the stopped member has. If it is 0, the member only lacks
// writes, and may start again automatically. Otherwise an operator must choose whose data to keep.
//
// In the methods, d.s is this node's saved state, and d.v is what it sees in this round; d.v.Log describes its own log.
// A log is "torn" if it has lost entries that the member's database has already applied. No member starts on a torn
// log.

// history stops a member whose log has lost committed entries, or contradicts another member's. It returns an empty
// Kind if the member may go on.
func (d *decision) history() (Kind, []Reason) {
	stop := d.s.Yields
	if d.plan.released || (stop != nil && d.withdrawn(stop)) {
		d.plan.released = true
		stop = nil
	}
	hasLog := d.s.Member && d.v.Log != nil && d.plan.Damage != DamageMissing
	awaitsChoice := stop != nil && stop.Ours > 0
	if hasLog && !awaitsChoice {
		stop = d.compareLogs(stop)
	}
	if stop != nil {
		return d.yield(stop)
	}
	return "", nil
}

// compareLogs returns the record of why the member must stop or stay stopped, or nil if it may run. The parameter stop
// is the saved record if the member has already stopped because it lacks writes, and nil otherwise.
func (d *decision) compareLogs(stop *Yield) *Yield {
	if y := d.contradicted(); y != nil {
		return y
	}
	d.plan.Soon = stop != nil || d.lagsWithoutLeader()
	if stop != nil {
		if !d.resumes(stop) {
			return stop
		}
		d.plan.released = true
		return nil
	}
	if y := d.behind(); y != nil {
		return y
	}
	if d.catchesUp() {
		d.plan.CatchUp = d.v.CatchUp
	}
	d.noticeStopped()
	return nil
}

// logs returns this round's answers of the members whose logs can be compared with this node's.
func (d *decision) logs() (all []*Answer) {
	for i := range d.v.Nodes {
		if a := d.fresh(i); a != nil && d.comparable(a) {
			all = append(all, a)
		}
	}
	return all
}

// logOf returns this round's answer of that member, or nil if the member is silent or its log cannot be compared.
func (d *decision) logOf(member RaftID) *Answer {
	for _, a := range d.logs() {
		if a.History.Member == member {
			return a
		}
	}
	return nil
}

func (d *decision) comparable(a *Answer) bool {
	if d.v.Log == nil || a.History == nil {
		return false
	}
	return a.History.Cluster == d.v.Log.Cluster && a.History.Member != d.v.Log.Member
}

func (d *decision) hasLeader() bool { return d.v.Leads || d.leader() != nil }

// committed returns the last entry that the member with the log h knows to be committed. The returned term may be lower
// than the entry's real term.
//
// If the log is torn, the member's database has applied a later entry than the log has. committed returns that later
// entry only while the cluster has no leader. The reason is that the database stores its applied index without a
// checksum, and a flipped bit in that index must not stop a working cluster.
func (d *decision) committed(h *History) Position {
	if h.torn() && !d.hasLeader() {
		return Position{Index: h.Applied.Index, Term: h.Applied.Term}
	}
	return Position{Index: h.Committed, Term: h.lastCommitted().Term}
}

// lagsWithoutLeader reports whether this member lacks a committed entry while there is no leader. The logs should then
// be compared again soon, so that the voters that lack the entry stop before they elect a leader.
func (d *decision) lagsWithoutLeader() bool {
	hasMore := func(a *Answer) bool { return d.v.Log.lacks(d.committed(a.History)) }
	return !d.hasLeader() && slices.ContainsFunc(d.logs(), hasMore)
}

// behind is rule 1: voters stop if a majority of them lack an entry that another member knows to be committed. A
// majority once stored that entry, so at least one of these voters has lost it from its disk. If they kept running,
// they could elect a leader and continue without the entry. behind returns the record of the stop, or nil if this
// member may run.
//
// A short log proves a loss only if its end was read after the entry was committed. Otherwise the log may just lag.
// This node reads the end of its own log after the round, so it can check its own log against the commits in this
// round's answers. Other voters read their ends during the round. So their logs are checked only against the commits
// that were reported in the previous round (d.v.Earlier).
func (d *decision) behind() *Yield {
	logs := d.logs()
	for _, a := range logs {
		if d.quorumLacks(a.History, nil) {
			return d.stopForLost(a)
		}
	}
	for _, a := range d.v.Earlier {
		if !d.comparable(a) || !d.quorumLacks(a.History, logs) {
			continue
		}
		hasItsTurn := d.catchesUp() && d.fewRun(d.source(a, d.committed(a.History).Index), d.v.CatchUp, noClaim)
		if !hasItsTurn {
			return d.stopForLost(a)
		}
	}
	return nil
}

// quorumLacks reports whether a quorum of voters, including this member, lacks the last committed entry of another
// member's log. That log is the parameter has. Besides this member, only the voters in the parameter others are
// counted.
func (d *decision) quorumLacks(has *History, others []*Answer) bool {
	entry := d.committed(has)
	votesWithout := func(h *History) bool { return has.hasVoter(h.Member) && !h.torn() && h.lacks(entry) }
	lacking := 1
	for _, a := range others {
		if votesWithout(a.History) {
			lacking++
		}
	}
	return votesWithout(d.v.Log) && lacking >= has.quorum()
}

func (d *decision) stopForLost(a *Answer) *Yield {
	index := d.committed(a.History).Index
	y := d.yieldTo(a, 0, index-min(d.v.Log.End, index-1))
	y.Index = index
	return y
}

// resumes is rule 2. It reports whether this voter, which has stopped because it lacks committed entries, may start
// again. A running voter must have those entries, and this voter's log must be proven to be a prefix of the running
// voter's log. Also, the stopped voters must start in turns. Otherwise they could form a majority, and elect a leader
// that lacks the entries; see fewRun.
//
// Two stopped voters could each see that the other is stopped, and both start. To prevent that, a voter first claims
// its turn by setting CatchUp in its answers, and starts only after a later round. If two voters claim at once, at
// least one sees the other's claim. If they cannot both start, the voter with the higher raft ID withdraws its claim.
func (d *decision) resumes(y *Yield) bool {
	own, need := d.v.Log, d.needed(y)
	source := d.source(d.logOf(y.Member), need)
	switch {
	case own.torn(): // the stop can end, since no member starts on a torn log anyway
		return true
	case source == nil:
		return false
	case d.plan.Damage != "": // a damaged member never starts; ending the stop lets its node replace the data
		return d.majority() != nil
	case d.gotLostWrites(source, need):
		return true
	case !own.prefixOf(source.History):
		return false
	}
	lowerClaim := func(a *Answer) bool { return anyClaim(a) && a.History.Member < own.Member }
	if d.fewRun(source, need, lowerClaim) {
		d.plan.CatchUp = need
	}
	claimedBefore := d.v.CatchUp != 0
	return claimedBefore && d.fewRun(source, need, anyClaim)
}

// gotLostWrites reports whether this member, which has stopped because it lacked committed entries, has received them
// after all. That can happen because the member keeps running until its node has saved the decision to stop. In that
// time it receives entries, and may even be elected. Such a member may start again at once.
//
// The proof is that this member's log contains the last committed entry of source, a running voter. The index of that
// entry must be at least the parameter need. It must also be at least the CatchUp of every other voter, which is the
// index that this other voter still has to reach.
func (d *decision) gotLostWrites(source *Answer, need uint64) bool {
	for _, a := range d.logs() {
		need = max(need, a.CatchUp)
	}
	last := source.History.lastCommitted()
	return last.Index >= need && slices.Contains(d.v.Log.Found, last)
}

func anyClaim(a *Answer) bool { return a.CatchUp != 0 }

func noClaim(*Answer) bool { return false }

// catchesUp reports whether the member was allowed to start again after a stop for missing committed entries, and still
// lacks some of them.
func (d *decision) catchesUp() bool { return d.plan.Damage == "" && d.v.Log.Committed < d.v.CatchUp }

// needed returns the highest log index that this stopped member knows to be committed in the cluster. The next leader
// must have all entries up to that index.
func (d *decision) needed(y *Yield) uint64 {
	need := d.lostUpTo(y)
	for _, a := range d.v.Earlier {
		if d.comparable(a) {
			need = max(need, d.committed(a.History).Index)
		}
	}
	return need
}

// lostUpTo returns the index of the committed entry that this member lacked when it stopped. An older build did not
// save that index, only the number of missing entries.
func (d *decision) lostUpTo(y *Yield) uint64 { return cmp.Or(y.Index, d.v.End.Index+y.Theirs) }

// source returns the answer of a running voter from which this member can get the committed entries that it lacks, or
// nil. The parameter by is the answer of the member whose log revealed the loss. If that member has not answered, by is
// nil, and so is the result.
//
// The voter's log must not contradict the log in by, and the voter's commit index must be at least the parameter need.
// Among several such voters, source prefers one whose log provably has this node's log as a prefix.
func (d *decision) source(by *Answer, need uint64) (found *Answer) {
	if by == nil {
		return nil
	}
	for _, a := range d.logs() {
		h := a.History
		works := a.Runs != 0 && a.goesOn() && a.Damage == ""
		hasWrites := h.Committed >= need && !h.contradicts(by.History) // not h.End: uncommitted entries may differ
		if !works || !hasWrites || !h.hasVoter(h.Member) {
			continue
		}
		if found == nil || d.v.Log.prefixOf(h) {
			found = a
		}
	}
	return found
}

// fewRun is rule 3. It counts the voters that may be running although they lack the lost writes, including this member.
// It reports whether they are fewer than a majority. If so, every quorum includes a voter that has the lost writes, and
// that voter never votes for a candidate without them. The parameter need is the index of the last lost write, and the
// parameter source is a voter that has it.
//
// A voter that does not answer counts as running. A stopped voter may be about to start. The parameter claims decides
// that: if it returns true for the voter's answer, the voter counts as running.
func (d *decision) fewRun(source *Answer, need uint64, claims func(*Answer) bool) bool {
	if source == nil {
		return false
	}
	long, mayRun := source.History, 0
	for _, id := range long.Voters {
		a := d.logOf(id)
		if a == nil {
			if !d.answersWithoutLog(source.List, id) {
				mayRun++
			}
			continue
		}
		caughtUp := a.History.Committed >= need && !a.History.contradicts(long)
		staysStopped := a.Yields != (Hash{}) && a.Runs == 0 && !claims(a)
		if !caughtUp && !staysStopped && !a.History.torn() {
			mayRun++
		}
	}
	return mayRun < long.quorum()
}

// answersWithoutLog reports whether the node of that member has answered that it has no usable log, so the member
// cannot be running. Such a node asks to join as a new member, or its files are broken or missing.
func (d *decision) answersWithoutLog(list []ListEntry, member RaftID) bool {
	return slices.ContainsFunc(list, func(e ListEntry) bool {
		a := d.answerOf(e.Node)
		if e.ID != member || a == nil {
			return false
		}
		return a.Applies || unreadable(a.Damage)
	})
}

// answerOf returns this round's answer of the node with that ID, or nil.
func (d *decision) answerOf(id string) *Answer {
	for i := range d.v.Nodes {
		if a := d.fresh(i); a != nil && a.ID == id {
			return a
		}
	}
	return nil
}

// contradicted is rule 4: a member stops if another member has committed different entries. contradicted returns the
// record of the stop, or nil if this member may run.
//
// There is one exception. This member keeps running if the voters that are not known to contradict it are a majority,
// and its log is at least as long as the committed part of each contradicting log. With a shorter log, it would issue
// revisions that the other member has already issued. Revisions serve as fencing tokens, so they must not repeat.
func (d *decision) contradicted() *Yield {
	own := d.v.Log
	var longest *Yield
	agree := len(own.Voters)
	shorter := false
	for _, a := range d.logs() {
		at := own.divergesAt(a.History)
		if at == 0 {
			continue
		}
		if own.hasVoter(a.History.Member) {
			agree--
		}
		shorter = shorter || own.End < a.History.Committed
		y := d.yieldTo(a, since(own, at), since(a.History, at))
		if longest == nil || y.Theirs > longest.Theirs {
			longest = y
		}
	}
	hasMajority := agree >= own.quorum()
	if longest != nil && hasMajority && !shorter {
		r := d.yielded(longest)
		r.Code = "history-differs-there"
		d.plan.Notices = append(d.plan.Notices, r)
		return nil
	}
	return longest
}

// since returns the number of committed entries in h from the index at on, inclusive. The result is at least 1.
func since(h *History, at uint64) uint64 { return max(h.Committed, at) - at + 1 }

// withdrawn is rule 5: a member that has stopped because of another machine's log may run again once that machine has
// given up its data. The sign is that the machine asks to join the cluster anew, or already has a member with another
// raft ID. It is not enough that the machine does not answer. Nor is it enough that its answer has no log, since the
// log may only be unreadable.
func (d *decision) withdrawn(y *Yield) bool {
	a := d.answerOf(y.By)
	if a == nil {
		return false
	}
	gaveUpItsData := a.Applies && a.Home == y.Home
	hasNewMember := d.comparable(a) && a.History.Member != y.Member
	return gaveUpItsData || hasNewMember
}

// noticeStopped adds a warning for the operator to the plan if the cluster has no leader, and another member has
// stopped because it lacks writes that this member has.
func (d *decision) noticeStopped() {
	own := d.v.Log
	if d.hasLeader() || d.plan.Damage != "" {
		return
	}
	for _, a := range d.logs() {
		lacksOurWrites := a.History.End < own.Committed && !own.contradicts(a.History)
		if a.Yields == d.home() && lacksOurWrites {
			d.plan.Notices = append(d.plan.Notices, Reason{Code: "history-lost-there", Nodes: []NodeRef{d.ref(a.ID)},
				Have: int(own.Committed - a.History.End), Cure: d.cureLost()})
			return
		}
	}
}

func (d *decision) yieldTo(a *Answer, ours, theirs uint64) *Yield {
	return &Yield{Home: d.home(), By: a.ID, Name: a.Name, Member: a.History.Member, Ours: ours, Theirs: theirs}
}

// yielded returns the reason for which the node has stopped.
func (d *decision) yielded(y *Yield) Reason {
	by := d.ref(y.By)
	by.Name = cmp.Or(by.Name, y.Name)
	r := Reason{Code: "taken-over", Nodes: []NodeRef{by}, Roster: y.Home, Have: int(y.Ours), Want: int(y.Theirs)}
	switch {
	case y.Member != 0 && y.Ours == 0:
		r.Code = "history-lost"
		r.Cure = d.cureLost()
	case y.Member != 0:
		r.Code = "history-differs"
		r.Cure = d.cureDiffers(y, r)
	default:
		r.Cure = d.cureTakenOver()
	}
	return r
}

// Disputed reports whether this node has stopped because of another member's log, and that member's node has described
// its log in this round. An operator may then discard this node's data, even though the cluster has no leader.
func Disputed(s State, v View) bool {
	d := decision{s: &s, v: &v}
	return s.Yields != nil && s.Yields.Member != 0 && d.logOf(s.Yields.Member) != nil
}

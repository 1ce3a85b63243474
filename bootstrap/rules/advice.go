package rules

import (
	"cmp"
	"slices"
)

// This file builds the advice that `peer status` shows for a cluster that is unavailable. It must recommend
// `peer take-over` only on a node that would accept it. So each node calls MayTakeOver for itself, and reports the
// result in PeerStatus.TakesOver.

// A survivor is a machine whose data could start a new cluster, after the old cluster has lost its majority.
type survivor struct {
	id, name    string
	end         uint64
	log         *History
	canTakeOver bool
	intact      bool // no damage was found in the machine's data
}

func survivorOf(st *PeerStatus) survivor {
	return survivor{id: st.ID, name: cmp.Or(st.Name, st.ID), end: st.End, log: st.History,
		canTakeOver: st.TakesOver != nil && *st.TakesOver, intact: st.Corruption == ""}
}

// betterThan reports whether the operator should keep the data of c rather than the data of o. The order does not
// depend on which machine computes it, so all machines recommend the same survivor.
func (s survivor) betterThan(o survivor) bool {
	switch {
	case s.end != o.end:
		return s.end > o.end
	case s.canTakeOver != o.canTakeOver:
		return s.canTakeOver
	case s.intact != o.intact:
		return s.intact
	}
	return s.id < o.id
}

// takeOverVerdict returns whether this node would accept `peer take-over`. It takes State.Superseded from the plan,
// since the current decision may have changed it.
func (d *decision) takeOverVerdict() Verdict {
	s := *d.state
	s.Superseded = d.plan.supersession
	return MayTakeOver(s, *d.view, d.view.TakeOver)
}

// bestSurvivor returns the reachable node, including this one, whose usable data has the most writes. Data that
// differs from the majority's is skipped, except for the local data as a last resort.
func (d *decision) bestSurvivor() (best survivor, ok bool) {
	for i := range d.view.Nodes {
		if st := d.freshStatus(i); st != nil && d.hasUsableData(st) {
			if c := survivorOf(st); !ok || c.betterThan(best) {
				best, ok = c, true
			}
		}
	}
	lastResort := d.plan.Corruption == CorruptionMismatch
	hasData := d.state.Member && isUsable(d.plan.Corruption, d.view.WALCorrupt)
	if !hasData || (ok && lastResort) {
		return best, ok
	}
	own := survivor{id: d.state.ID, name: cmp.Or(d.view.Name, d.state.ID), end: d.view.End.Index, log: d.view.Log,
		canTakeOver: d.takeOverVerdict().Accepted(), intact: d.plan.Corruption == ""}
	if !ok || own.betterThan(best) {
		return own, true
	}
	return best, true
}

// takeOverAdvice recommends continuing with the data of s, another node.
func (s survivor) takeOverAdvice() string {
	if !s.canTakeOver {
		return "see how to continue with the newest data: peer status on " + s.name
	}
	return "continue with the newest data: peer take-over on " + s.name
}

// adviseLeaderless returns the advice of a node without data, for the case that most voters of its cluster are lost.
func (d *decision) adviseLeaderless() string {
	if best, ok := d.bestSurvivor(); ok {
		return best.takeOverAdvice()
	}
	return "start a machine that still has the data, and see how to continue: peer status there"
}

// adviseTakenOver says how to keep this node's data although it has stopped in favour of another cluster.
func (d *decision) adviseTakenOver() string {
	refusal := d.takeOverVerdict().Refusal
	if refusal == nil {
		return "peer take-over"
	}
	return refusal.cure("that is not possible now, as " + refusal.Problem().Why)
}

func (d *decision) unreachableMembers() (nodes []NodeRef) {
	g := governor{decision: *d}
	for _, e := range d.view.TakeOver.List {
		if e.Node != d.state.ID && d.statusOf(e.Node) == nil {
			nodes = append(nodes, g.namedRef(e.Node))
		}
	}
	return nodes
}

// losesWrites reports whether another member is known to have committed writes that c lacks.
func (d *decision) losesWrites(c survivor) bool {
	if sup := d.plan.supersession; sup != nil && c.end < d.lostIndex(sup) {
		return true
	}
	differs := func(h *History) bool { return h != nil && c.log != nil && h.contradicts(c.log) }
	for i := range d.view.Nodes {
		if st := d.freshStatus(i); st != nil && st.Member == d.state.Cluster() && differs(st.History) {
			return true
		}
	}
	return differs(d.view.Log)
}

// isLossless reports whether a take-over on c provably loses no write: c is intact, and every other member's log
// is a prefix of its log.
func (d *decision) isLossless(c survivor, members []ListEntry) bool {
	if !c.intact || c.log == nil {
		return false
	}
	listed := func(id RaftID) bool {
		return slices.ContainsFunc(members, func(e ListEntry) bool { return e.ID == id })
	}
	if slices.ContainsFunc(c.log.Voters, func(id RaftID) bool { return !listed(id) }) {
		return false // c knows a voter that this node's member list lacks, so that list is out of date
	}
	for _, e := range members {
		var log *History
		if e.Node == d.state.ID {
			log = d.view.Log
		} else if st := d.logOf(e.ID); st != nil {
			log = st.History
		}
		proven := log != nil && !log.isTruncated() && log.isPrefixOf(c.log)
		if e.Node != c.id && !proven {
			return false
		}
	}
	return true
}

func (d *decision) adviseNoQuorum() string {
	best, ok := d.bestSurvivor()
	if !ok {
		return "see which machine has data: peer status there; if none has, restore a snapshot as \"All machines are lost\" in docs/recovery.md says"
	}
	if !best.canTakeOver {
		if r := d.takeOverVerdict().Refusal; best.id == d.state.ID && r != nil {
			if r.Code == "take-over-needless" {
				return "wait a minute, since enough machines are running to elect a leader, and check again: peer status"
			}
			p := r.Problem()
			if r.Code == "take-over-answers" { // refused because another machine answers; it may just be starting up
				p.Do = "see what it needs: peer status there"
			}
			return "this machine has the most writes, but " + p.What + "; " + p.Do
		}
		return best.name + " has the most writes, but cannot take over now; see why: peer status there"
	}
	cost := "which has the most surviving writes"
	if d.losesWrites(best) {
		cost = "so that the writes which it lacks will no longer be used"
	} else if d.isLossless(best, d.view.TakeOver.List) {
		cost = "which loses nothing"
	}
	return "continue with the data of " + best.name + ", " + cost + ": peer take-over on " + best.name
}

// adviseStartMembers recommends starting the unreachable members, or returns "" if there are none. The text ends
// in mid-sentence: the caller appends the alternative.
func (d *decision) adviseStartMembers() string {
	if nodes := d.unreachableMembers(); nodes != nil {
		return "start " + Reason{Nodes: nodes}.names() + ", and check again; if that is not possible, "
	}
	listUnreadable := len(d.view.TakeOver.List) == 0
	if listUnreadable && slices.ContainsFunc(d.view.Nodes, func(n Observation) bool { return !n.Fresh }) {
		return "start the machines that are missing, and check again; if that is not possible, "
	}
	return ""
}

// adviseManualRepair returns the advice for a node that obstacle keeps from healing. If the other voters have a
// quorum, it is to discard the local data, even if that has writes which they lack.
func (d *decision) adviseManualRepair(obstacle string) string {
	if d.healthyQuorum() != nil {
		return "check the disk: dmesg; self-healing is not possible now, as " + obstacle + "; to get a fresh replica anyway, " +
			"so that any write that only this machine has will no longer be used: peer join --give-up-data"
	}
	return d.adviseStartMembers() + d.adviseNoQuorum()
}

// adviseLostCommits returns the advice after any voter has stopped for lack of committed entries.
func (d *decision) adviseLostCommits() string {
	underWay := d.plan.CatchUp != 0 || slices.ContainsFunc(d.comparableLogs(), anyClaim)
	switch {
	case underWay && d.unreachableMembers() == nil:
		return "nothing: the machines catch up automatically, one after the other"
	case d.healthyQuorum() != nil:
		return "if this persists, get a fresh replica, so that any write that only this machine has will no longer be used: peer join --give-up-data"
	}
	return d.adviseStartMembers() + d.adviseNoQuorum()
}

// adviseLogConflict returns the advice for diverged logs. The operator must choose a side, so it names a command
// for each. Either leaves a working cluster.
func (d *decision) adviseLogConflict(sup *Supersession, r Reason) string {
	theirs := "to use that of " + r.names() + ", so that the last " + writes(r.Have) + " of this machine will no longer be used: "
	switch by := d.logOf(sup.Member); {
	case by != nil && d.otherSideHasQuorum(by.History):
		theirs += "peer join --give-up-data"
	case by != nil && survivorOf(by).canTakeOver:
		theirs += "peer take-over on " + survivorOf(by).name
	case by != nil:
		theirs = "to use that of " + r.names() + ", see what it needs: peer status there"
	default:
		theirs = "to use that of " + r.names() + ", start it and see what it needs: peer status there"
	}
	if !d.takeOverVerdict().Accepted() {
		return theirs
	}
	return "choose whose data to use; " + theirs + "; to use this machine's, " +
		"so that the last " + writes(r.Want) + " of the other will no longer be used: peer take-over"
}

// otherSideHasQuorum reports whether the members whose logs agree with theirs would have a quorum once this node
// discards its data.
func (d *decision) otherSideHasQuorum(theirs *History) bool {
	logs := d.comparableLogs()
	onlyRival := !slices.ContainsFunc(logs, func(st *PeerStatus) bool { return st.History.contradicts(theirs) })
	voters := 0
	for _, st := range logs {
		h := st.History
		onThatSide := theirs.hasVoter(h.Member) && !h.contradicts(theirs)
		stoppedForUs := onlyRival && h.contradicts(d.view.Log)
		intact := st.Corruption == "" && !h.isTruncated() && !d.provesRollback(st)
		willRun := intact && (st.isActiveMember() || stoppedForUs)
		if onThatSide && willRun {
			voters++
		}
	}
	return voters >= theirs.quorum()
}

// provesRollback reports whether this node's record of the other node's start counter will block that node, which may
// not have read the record yet. The record outlasts `peer join --give-up-data`.
func (d *decision) provesRollback(st *PeerStatus) bool {
	at, known := Find(d.state.Peers, st.ID)
	if !known {
		return false
	}
	record := d.state.Peers[at]
	other := State{ID: st.ID, Starts: st.Starts, Boot: st.Boot}
	_, blocked := other.checkStartCounter(&Counter{ID: record.ID, Starts: record.Starts, Boots: record.Boots})
	return blocked
}

package rules

import (
	"cmp"
	"slices"
)

// A flipped bit in a database is in no log, so the members compare their data too. The leader's node names a
// revision, and each member reports a checksum of its keys and values at that revision. Each node then calls Compare
// with the reports that it has heard. There are three outcomes:
//
//   - The members agree. That lifts etcd's alarm for damaged data, if it was raised.
//   - A majority outvotes a member. That member stops and heals, and writes go on.
//   - Members differ, and nobody can know which side is right. The alarm refuses all writes until a person chooses.
//
// The conditions are the sentences under "A flipped bit" in docs/disks.md.

// A Check is one member's part in such a comparison.
type Check struct {
	ID       RaftID `json:"id"` // of the comparison; random
	Revision int64  `json:"revision"`
	Sum      uint64 `json:"sum,omitempty"`    // 0 while it is not known
	Failed   bool   `json:"failed,omitempty"` // there will be no Sum in this comparison

	// Witness says that the member has received no copy of another member's database since all members last agreed. A
	// copy has the faults of its source, so it is no independent evidence.
	Witness bool `json:"witness,omitempty"`

	// Standing is zero until the member has caught up with the leader.
	Standing Standing `json:"standing,omitzero"`
}

// A Standing says how far a member's data has got. Unlike a checksum, it needs no read of the database.
type Standing struct {
	// The data had Revision at some index of the log between From and To, both included.
	Revision int64  `json:"revision"`
	From     uint64 `json:"from"`
	To       uint64 `json:"to"`

	// Copied is the highest revision that may have come with a copy of another member's database; 0 if Check.Witness is
	// true.
	Copied int64 `json:"copied,omitempty"`
}

func (s Standing) known() bool { return s.To != 0 }

// outruns reports whether s has a higher revision than o can have at the same index of the log. An entry raises the
// revision by at most one, and never lowers it.
func (s Standing) outruns(o Standing) bool {
	entriesAhead := s.To - min(s.To, o.From)
	return s.Revision > o.Revision && uint64(s.Revision-o.Revision) > entriesAhead
}

// coversCopy reports whether the checksum is of data that is at least as new as the last database snapshot that the
// member received from another member, its copy. A checksum at an earlier revision says nothing about the later values
// in that copy.
func (c Check) coversCopy() bool { return c.Revision >= c.Standing.Copied }

func (c Check) summed() bool { return c.Sum != 0 }

// A Comparison is the result of one comparison, as far as a node knows it.
type Comparison struct {
	Done bool // each member that runs has reported, or has failed to

	// Agree says that all members have the same data. Members that have stopped for damage are excused. With three
	// or more voters, so is a learner that is off.
	Agree bool
	All   bool // the members agree, and none was excused

	Confirms  bool // all agree at a revision that covers this member's copy, so this member is a witness again
	Early     bool // all agree, but some member's copy is newer than the revision, so another comparison is due
	Unchecked bool // this member has caught up, but has no checksum, while another member has one

	Odd    []RaftID // the members that a majority has outvoted
	Stops  bool     // the outvoted members stop by themselves, and no others differ
	Differ *Reason  // set if running members have different data

	// Alarm says that writes must be refused, since members that differ go on running.
	Alarm bool
}

// A report is what a member on the list has found. Its checksum may have failed.
type report struct {
	Check
	member  ListEntry
	version string
	manual  bool // healing is switched off on its node
}

// A tally sorts the members by their part in a comparison.
type tally struct {
	reports     []report
	voters      int
	summed      int // reports with a checksum
	pending     int // members that will report
	stopped     int // members that have stopped for damage
	learnersOff int
}

// tally collects the reports of the listed members, this node's included.
func (g *governing) tally(list []ListEntry) (t tally) {
	v := g.v
	for _, e := range list {
		if !e.Learner {
			t.voters++
		}
		a := g.of(e.Node)
		if e.Node == g.s.ID {
			a = &Answer{Runs: e.ID, Check: v.Check, History: v.Log, Version: Tidy(v.Version, maxVersion), Manual: v.Manual}
		}
		stoppedForDamage := a != nil && a.Damage != "" && a.Runs == 0
		off := a == nil || a.Runs != e.ID
		switch {
		case stoppedForDamage:
			t.stopped++
		case off && e.Learner:
			t.learnersOff++
		case off, !a.compares(): // no report will come, and the member is not excused
		case !a.hasReported(v.Check.ID):
			t.pending++
		default:
			t.reports = append(t.reports, report{*a.Check, e, a.Version, a.Manual})
			if a.Check.summed() {
				t.summed++
			}
		}
	}
	return t
}

// compares reports whether the node takes part in comparisons of logs and data. Older builds do not.
func (a *Answer) compares() bool { return a.History != nil }

func (a *Answer) hasReported(comparison RaftID) bool {
	takesPart := a.Check != nil && a.Check.ID == comparison
	return takesPart && (a.Check.summed() || a.Check.Failed)
}

// Compare returns the result of the comparison that v.Check belongs to. list is the member list. It is pure.
func Compare(s State, v View, list []ListEntry) (c Comparison) {
	if v.Check == nil {
		return c
	}
	g := governing{decision: decision{s: &s, v: &v}, home: s.MemberOf()}
	t := g.tally(list)
	c.Done = t.pending == 0
	failedAfterCatchingUp := v.Check.Failed && v.Check.Standing.known()
	c.Unchecked = failedAfterCatchingUp && t.summed > 0
	if !anyDiffer(t.reports) {
		excused := t.stopped
		if t.voters >= 3 { // they can outvote the learner when it returns
			excused += t.learnersOff
		}
		_, listed := onList(list, s.ID)
		c.Agree = t.summed > 0 && t.summed+excused == len(list)
		c.All = c.Agree && excused == 0
		c.Confirms = c.All && listed && v.Check.coversCopy()
		c.Early = c.All && slices.ContainsFunc(t.reports, func(x report) bool { return !x.coversCopy() })
		return c
	}
	var goOn []report
	oddStayRunning := false
	for _, x := range t.reports {
		if t.outvoted(x, bySum) || t.outvoted(x, byRevision) {
			c.Odd = append(c.Odd, x.member.ID)
			oddStayRunning = oddStayRunning || x.manual
		} else {
			goOn = append(goOn, x)
		}
	}
	c.Stops = !oddStayRunning && !anyDiffer(goOn)
	c.Differ = g.differing(t)
	c.Alarm = c.Done && !c.Stops
	return c
}

// A likeness is what one kind of evidence says about the data of two members.
type likeness int

const (
	noEvidence likeness = iota
	alike
	unlike
)

// bySum compares two members by their checksums.
func bySum(a, b report) likeness {
	switch {
	case !a.summed() || !b.summed():
		return noEvidence
	case a.Sum == b.Sum:
		return alike
	}
	return unlike
}

// byRevision compares two members by their revisions at the same index of the log. That works even if a checksum has
// failed. The failure itself is no evidence, since the member may only be slow.
func byRevision(a, b report) likeness {
	switch {
	case bySum(a, b) == alike:
		return alike
	case !a.Standing.known() || !b.Standing.known():
		return noEvidence
	case a.Standing.outruns(b.Standing) || b.Standing.outruns(a.Standing):
		return unlike
	}
	return alike
}

func (x report) differsFrom(o report) bool {
	return bySum(x, o) == unlike || byRevision(x, o) == unlike
}

func anyDiffer(reports []report) bool {
	return slices.ContainsFunc(reports, func(x report) bool { return slices.ContainsFunc(reports, x.differsFrom) })
}

// outvoted reports whether the other members show that x has the damaged data. The parameter by compares two members.
// Witnesses decide: the members that have not copied another's database since all last agreed. That is because two
// disks do not develop the same fault, but a copy inherits the fault of its source. Only members with the version of x
// count, since another version may store the same writes differently.
func (t tally) outvoted(x report, by func(a, b report) likeness) bool {
	sameVersion := reportsWhere(t.reports, func(o report) bool { return o.version == x.version })
	with := reportsWhere(sameVersion, func(o report) bool { return by(o, x) == alike })
	against := reportsWhere(sameVersion, func(o report) bool { return by(o, x) == unlike })
	return slices.ContainsFunc(against, func(first report) bool {
		side := reportsWhere(against, func(o report) bool { return by(o, first) == alike && !o.differsFrom(first) })
		majorityAgrees := votesOf(side) >= Quorum(t.voters) && !anyDiffer(side)
		twoWitnesses := witnessesOf(side) >= 2
		moreWitnesses := witnessesOf(side) > witnessesOf(with)
		return majorityAgrees && twoWitnesses && moreWitnesses
	})
}

func reportsWhere(all []report, is func(report) bool) []report {
	return slices.DeleteFunc(slices.Clone(all), func(x report) bool { return !is(x) })
}

func votesOf(side []report) int {
	return len(reportsWhere(side, func(x report) bool { return !x.member.Learner }))
}

func witnessesOf(side []report) int {
	return len(reportsWhere(side, func(x report) bool { return x.Witness }))
}

// differing describes the two sides of a failed comparison. The reason's Nodes is from the side that an operator should
// suspect first: the smaller side, or else the side with fewer votes. It names a single machine, since only one machine
// at a time may give up its data.
func (g *governing) differing(t tally) *Reason {
	doubted := slices.MaxFunc(t.reports, func(a, b report) int {
		againstA := reportsWhere(t.reports, a.differsFrom)
		againstB := reportsWhere(t.reports, b.differsFrom)
		return cmp.Or(len(againstA)-len(againstB), votesOf(againstA)-votesOf(againstB))
	})
	against := reportsWhere(t.reports, doubted.differsFrom)
	var others Reason
	for _, x := range against {
		others.Nodes = append(others.Nodes, g.known(x.member.Node))
	}
	r := &Reason{Code: "data-corrupt", Nodes: []NodeRef{g.known(doubted.member.Node)}, Theirs: others.names()}
	r.Cure = "to keep the data of " + r.Theirs + ", on " + r.names() + ": " + giveUp(doubted.member, t.voters)
	oneAgainstOne := len(against) == 1
	mayShareFault := witnessesOf(against) < 2
	if oneAgainstOne {
		r.Cure += "; to keep the data of " + r.names() + " instead, on " + r.Theirs + ": " + giveUp(against[0].member, t.voters)
	} else if mayShareFault {
		r.Cure = "compare the values that you know first, since " + r.Theirs + " may have copied one fault from each other; " + r.Cure +
			"; to keep the data of " + r.names() + ` instead, switch the others off and go on as "Most machines are lost for good" in docs/operations.md says`
	}
	return r
}

// giveUp returns the commands by which a running member gets the data of the others. A voter without which the others
// are no majority must first leave, so that they can go on.
func giveUp(e ListEntry, voters int) string {
	othersAreMajority := e.Learner || voters > 2
	switch {
	case othersAreMajority:
		return "peer join --give-up-data"
	case voters == 2:
		return "peer leave --force, then peer join"
	}
	return "peer leave, then peer join"
}

package judge

import (
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// The operation kinds for checking recovery from corruption. The corruption begins between Call and Return.
const (
	HealingExpected  = "heals"        // the manual promises that the machine Name repairs this corruption by itself
	HealedToday      = "healed today" // the machine Name has healed, and now refuses to do so again within a day
	UnforkedRollback = "one history"  // disks were rolled back, all have booted by Return, and a voter has the longest log
	DiskFilled       = "filled"       // the node Name has written until its disk was full, and no other program has

	RaftSnapshotInstalled = "raft snapshot" // the member on the machine Name has replaced its database by another member's

	MemberRefused = "refused" // the leader Name has logged [RefusalMessage]
	ForkMet       = "fork"    // from Call to Return, the two sides of a fork reach each other only by raft; Name is on one of them
)

// RefusalMessage begins the line that a leader logs when its fork guard refuses a member.
const RefusalMessage = "refusing to replicate to a member"

// RuleNoRefusal is broken by a refusal without a cause for a fork.
const RuleNoRefusal = "the fork guard refuses no healthy member"

const ruleForkReported = "both sides of a fork report it, even without the cluster RPC"

// MaxWriteOutage is how long writes may fail after all machines have booted with [UnforkedRollback].
const MaxWriteOutage = 15 * time.Second

const ruleRollbackRecovers = "a site with one history of several lengths returns without a person"

// Healing checks that a site needs an operator only where docs/disks.md says so.
//
// It requires:
//   - Without corruption or an operator's intervention, a site recovers by itself.
//   - A member heals by itself where the manual says so, unless more corruption follows, it has healed that day, or
//     another member has installed a raft snapshot before the mismatch was found. It does not fill its disk.
//   - A site whose logs are prefixes of one history recovers by itself, and accepts writes within [MaxWriteOutage].
//   - No leader refuses a member, unless a rollback, corruption or a take-over came before. At a fork one does.
func Healing(h []history.Op) Verdict {
	v, all := &Verdict{Counts: map[string]int{}}, causesOf(h)
	var expected history.Op // the last HealingExpected or UnforkedRollback
	for _, o := range h {
		switch o.Kind {
		case DiskFilled:
			v.addViolation("healing does not fill the disk", "%v", o)
		case MemberRefused:
			mayFork := func(c cause) bool {
				return c.Call <= o.Call && (c.is(Corruption) || strings.HasPrefix(c.Error, "take over"))
			}
			if !slices.ContainsFunc(all, mayFork) {
				v.addViolation(RuleNoRefusal, "%v", o)
			}
			v.Counts["refusals by the fork guard"]++
		case ForkMet:
			v.checkForkReported(h, o)
		case HealingExpected:
			v.Counts["damages that need no person"]++
			expected = o
		case UnforkedRollback:
			v.Counts["set-backs that need no person"]++
			expected = o
			v.checkWritesResume(h, all, o)
		case AdviceShown:
			if o.Live {
				v.checkOperatorNeeded(h, all, o, expected)
			}
		}
	}
	return *v
}

// except returns the causes without the corruption whose healing is expected.
func (all causes) except(expected history.Op) causes {
	return slices.DeleteFunc(slices.Clone(all), func(c cause) bool { return c.is(Corruption) && expected.Call <= c.Call && c.Call <= expected.Return })
}

func (v *Verdict) checkForkReported(h []history.Op, fork history.Op) {
	sides := map[bool]bool{}
	for _, o := range h {
		if o.Kind == ProblemReported && o.Name == "history-conflict" && fork.Call <= o.Call && o.Call <= fork.Return {
			sides[nodeOf(o.Process) == fork.Name] = true
		}
	}
	if len(sides) < 2 {
		v.addViolation(ruleForkReported, "%v", fork)
	}
}

func (v *Verdict) checkWritesResume(h []history.Op, all causes, boot history.Op) {
	deadline := boot.Return + int64(MaxWriteOutage)
	if len(all.active(boot.Return, deadline, 0).harmful().except(boot)) > 0 {
		return
	}
	if !slices.ContainsFunc(h, func(o history.Op) bool { return o.Kind == WriteAcked && boot.Return < o.Return && o.Return <= deadline }) {
		v.addViolation(ruleRollbackRecovers, "no write within %v of %v", MaxWriteOutage, boot)
	}
}

func (v *Verdict) checkOperatorNeeded(h []history.Op, all causes, advice, expected history.Op) {
	severe := slices.DeleteFunc(slices.Clone(all), func(c cause) bool {
		lasts := c.recoveredAt > advice.Call || c.Error == Flip // a bit may show at any later time
		return !c.is(Corruption, Operator, BrokenDisk) || c.Call >= advice.Call || !lasts
	})
	// While a rollback was undetectable, the others may have continued without writes that one machine has.
	forked := slices.Contains([]string{"history-lost", "history-lost-there", "history-differs", "history-differs-there"}, advice.Name) &&
		slices.ContainsFunc(h, func(o history.Op) bool { return o.Kind == Loss && o.Live && o.End() > expected.Call })
	switch {
	case len(severe) == 0:
		v.addViolation("a site without damage recovers without a person", "%v", advice)
	case len(severe.except(expected)) > 0, hasHealedBefore(h, all, advice, expected), mayShareFault(h, advice, expected):
	case expected.Kind == UnforkedRollback:
		v.addViolation(ruleRollbackRecovers, "%v, after %v", advice, expected)
	case !forked:
		v.addViolation("a member heals without a person", "%v, after %v", advice, expected)
	}
}

// hasHealedBefore reports whether the machine that should heal has used up that day's healing, on an earlier corruption.
func hasHealedBefore(h []history.Op, all causes, advice, expected history.Op) bool {
	refuses := func(o history.Op) bool {
		return o.Kind == HealedToday && o.Name == expected.Name && o.Call <= advice.Call
	}
	earlier := func(c cause) bool { return c.is(Corruption) && c.Call < expected.Call }
	return slices.ContainsFunc(h, refuses) && slices.ContainsFunc(all, earlier)
}

// mayShareFault reports whether the advice is about a checksum mismatch, and another member has installed a raft snapshot
// between the corruption and the first report of that mismatch. Slow disks can delay that report for any time.
func mayShareFault(h []history.Op, advice, expected history.Op) bool {
	const mismatch = "data-corrupt"
	reported := advice.Call
	for _, o := range h {
		if o.Kind == ProblemReported && o.Name == mismatch && o.Call >= expected.Call {
			reported = min(reported, o.Call)
		}
	}
	return advice.Name == mismatch && slices.ContainsFunc(h, func(o history.Op) bool {
		return o.Kind == RaftSnapshotInstalled && o.Name != expected.Name && expected.Call <= o.Call && o.Call <= reported
	})
}

// Package trials plays changes of a network setting that each machine applies with Setting.ApplyOnTrial, beside restarts,
// power cuts and dead machines. See ../../README.md.
package trials

import (
	"fmt"
	"slices"
	"time"
)

// The rules of the checker.
const (
	RuleOneVersion = "a site ends a trial with a quorum, on one version"
	RuleNoLockout  = "no machine keeps a version that cuts it off"
	RulePasses     = "a good version passes if nothing else fails"
)

// The limits of docs/settings.md, which excuse a violation of RuleOneVersion.
const (
	LimitVerdicts = "split by an outage at the verdicts"
	LimitQuorum   = "split by a pass right after quorum returned"
	LimitAbsent   = "split by a machine that was absent at a change"
)

const (
	ttl         = 10 * time.Second
	revertAfter = time.Minute
	never       = 1000 * time.Hour

	// lingerTime is how long the others count a machine that has vanished: a TTL, which an election renews.
	lingerTime = ttl + 5*time.Second
	// rejoinTime is how long a machine may take to register once it is back.
	rejoinTime = 15 * time.Second
)

// A Network is the value of the setting.
type Network struct {
	ID     int      // counts the changes
	Subnet int      // only machines in one subnet reach each other
	CutOff []string // these machines cut themselves off
}

// A Run is what the checker knows.
type Run struct {
	Voters   int
	Changes  []Network // that were certainly stored, in order
	Trials   []Trial
	Absences []Absence
	Final    []Final // of the live machines
}

// A Trial lasts from a machine's first call for a version until it reports a verdict.
type Trial struct {
	Machine  string
	ID       int
	From, To time.Duration
	Passed   bool
	// QuorumSince is when the machine last lacked a quorum before To. No registration expires without one.
	QuorumSince time.Duration
}

// An Absence is a time in which a machine's program did not run, or its cable was out.
type Absence struct {
	Machine   string
	Votes     bool
	Unplugged bool
	From, To  time.Duration
}

// Final is a machine's state once the site is quiet.
type Final struct {
	Machine string
	Network Network
	Writes  bool // a write through its node has succeeded
}

// A Violation is a rule that did not hold.
type Violation struct{ Rule, Text string }

// Judge checks a run. limit names the limit that has excused a split, if any.
func Judge(r Run) (broken []Violation, limit string) {
	isSplit := false
	for _, f := range r.Final {
		isSplit = isSplit || !f.Writes || f.Network.ID != r.Final[0].Network.ID
		if !f.Writes && slices.Contains(f.Network.CutOff, f.Machine) {
			broken = append(broken, Violation{RuleNoLockout, fmt.Sprintf("%+v", f)})
		}
	}
	if isSplit {
		if limit = r.findLimit(); limit == "" {
			broken = append(broken, Violation{RuleOneVersion, fmt.Sprintf("%+v", r)})
		}
	}
	if n := len(r.Changes); n > 0 && len(r.Absences) == 0 {
		if last := r.Changes[n-1]; len(last.CutOff) == 0 && r.Final[0].Network.ID != last.ID {
			broken = append(broken, Violation{RulePasses, fmt.Sprintf("%+v", r)})
		}
	}
	return broken, limit
}

// findLimit looks only at versions that have passed on some live machine and not on another. All others end alike everywhere.
func (r Run) findLimit() string {
	for _, first := range r.Trials {
		if !first.Passed || r.hasPassedEverywhere(first.ID) {
			continue
		}
		lastVerdict := first.To
		for _, t := range r.Trials {
			if t.ID == first.ID {
				lastVerdict = max(lastVerdict, t.To)
			}
		}
		for _, a := range r.Absences {
			// A machine that was merely down repeats its trial, and follows the others if it finds their verdict.
			hidesVerdict := a.Unplugged || a.Machine == first.Machine || r.lacksQuorumAt(a.From)
			if hidesVerdict && a.From > first.To-lingerTime && a.From < lastVerdict {
				return LimitVerdicts
			}
			if a.From < first.To && a.To+rejoinTime > first.QuorumSince && first.To-first.QuorumSince < lingerTime {
				return LimitQuorum
			}
			if a.From < first.From && a.To+rejoinTime > first.From {
				return LimitAbsent
			}
		}
	}
	return ""
}

func (r Run) hasPassedEverywhere(id int) bool {
	return !slices.ContainsFunc(r.Final, func(f Final) bool {
		return !slices.ContainsFunc(r.Trials, func(t Trial) bool { return t.Machine == f.Machine && t.ID == id && t.Passed })
	})
}

func (r Run) lacksQuorumAt(at time.Duration) bool {
	absent := map[string]bool{}
	for _, a := range r.Absences {
		if a.Votes && a.From <= at && at < a.To {
			absent[a.Machine] = true
		}
	}
	return r.Voters-len(absent) <= r.Voters/2
}

package trials

import (
	"testing"
	"time"
)

func TestJudge(t *testing.T) {
	const s = time.Second
	old, moved := Network{}, Network{ID: 1, Subnet: 1}
	// n1 and n2 pass the move at 130 s, and n3 reverts at 160 s.
	split := func(absences ...Absence) Run {
		return Run{Voters: 3, Absences: absences,
			Trials: []Trial{{"n1", 1, 100 * s, 130 * s, true, 0}, {"n2", 1, 100 * s, 130 * s, true, 0}, {"n3", 1, 100 * s, 160 * s, false, 0}},
			Final:  []Final{{"n1", moved, true}, {"n2", moved, true}, {"n3", old, false}}}
	}
	lockedOut := split(Absence{"n3", true, true, 125 * s, 200 * s})
	lockedOut.Final[2].Network.CutOff = []string{"n3"}
	lateQuorum := split(Absence{"n3", true, true, 105 * s, 200 * s}, Absence{"n2", true, false, 106 * s, 120 * s})
	lateQuorum.Trials[0].QuorumSince = 123 * s
	for name, c := range map[string]struct {
		run         Run
		rule, limit string
	}{
		"all have moved":             {Run{Changes: []Network{moved}, Final: []Final{{"n1", moved, true}, {"n2", moved, true}}}, "", ""},
		"a needless revert":          {Run{Changes: []Network{moved}, Final: []Final{{"n1", old, true}, {"n2", old, true}}}, RulePasses, ""},
		"no quorum":                  {Run{Final: []Final{{"n1", old, false}, {"n2", old, false}}}, RuleOneVersion, ""},
		"a split without a fault":    {split(), RuleOneVersion, ""},
		"a split by a restart":       {split(Absence{"n3", true, false, 125 * s, 200 * s}), RuleOneVersion, ""},
		"a split by an early outage": {split(Absence{"n3", true, true, 105 * s, 200 * s}), RuleOneVersion, ""},
		"an outage at the verdicts":  {split(Absence{"n3", true, true, 125 * s, 200 * s}), "", LimitVerdicts},
		"quorum has just returned":   {lateQuorum, "", LimitQuorum},
		"absent at the change":       {split(Absence{"n3", true, false, 90 * s, 200 * s}), "", LimitAbsent},
		"no limit excuses a lockout": {lockedOut, RuleNoLockout, LimitVerdicts},
	} {
		broken, limit := Judge(c.run)
		rules := ""
		for _, v := range broken {
			rules += v.Rule
		}
		if rules != c.rule || limit != c.limit {
			t.Errorf("%s: got %q and the limit %q", name, rules, limit)
		}
	}
}

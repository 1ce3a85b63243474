package judge

import (
	"slices"
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

// The process of n2 is dead from second 100 to second 170.
func TestIncidents(t *testing.T) {
	incident := func(machine string, from, to int64, codes ...string) history.Op {
		return op("plan", Incident, from*1000, to*1000, name(machine), items(codes...))
	}
	fault := op("plan", Cause, 100_000, 170_000, value(Down), name("n2"), items("n2"))
	fault.ID, fault.Error = 1, "kill"
	clockOffset := incident("n2", 110, 172, "crashed", "voter-missing")
	for what, tt := range map[string]struct {
		incidents []history.Op
		rule      string
	}{
		"right":            {ops(clockOffset, incident("n1", 0, 400, VotersEven), incident("n1", 102, 111, "no-quorum")), ""},
		"not at all":       {nil, "a long fault is in the report, with a true cause"},
		"a false cause":    {ops(incident("n2", 110, 172, "space-low")), "a long fault is in the report, with a true cause"},
		"twice":            {ops(incident("n2", 110, 120, "voter-missing"), incident("n2", 169, 172, "crashed")), "a long fault is one incident of its machine"},
		"on the witness":   {ops(clockOffset, incident("n1", 110, 172, "voter-missing")), "a fault is no incident of a machine that works"},
		"only on another":  {ops(incident("n1", 165, 172, "voter-missing")), "a long fault is one incident of its machine"},
		"without a fault":  {ops(clockOffset, incident("n3", 300, 310, "no-quorum")), "an incident has a fault of the plan"},
		"a made-up crash":  {ops(clockOffset, incident("n3", 169, 171, "crashed")), "an incident has a fault of the plan"},
		"its disk is lost": {ops(op("plan", JournalLost, 1, 200_000, name("n2"))), ""},
		"another's is":     {ops(op("plan", Cause, 200_000, 201_000, value(Corruption)), op("plan", JournalLost, 1, 200_000, name("n3"))), "a long fault is in the report, with a true cause"},
	} {
		h := slices.Concat(ops(op("plan", Recovered, 1, 1), fault, op("plan", Fault, 100_000, 100_000, value("kill"), name("n2.1")), op("plan", Recovered, 175_000, 175_000)),
			tt.incidents, ops(op("plan", JournalsRead, 400_000, 400_000)))
		var rules []string
		for _, v := range Incidents(h).Violations {
			rules = append(rules, v.Rule)
		}
		if (tt.rule == "" && rules != nil) || (tt.rule != "" && !slices.Equal(rules, []string{tt.rule})) {
			t.Errorf("%s: %q, want %q", what, rules, tt.rule)
		}
	}
}

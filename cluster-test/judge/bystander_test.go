package judge

import (
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestBystanders(t *testing.T) {
	beside := func(end history.Result, harmed ...string) []history.Op {
		return ops(op("plan", Recovered, 1, 1), op("n1.1", BystanderHeld, 10, 3000, result(end)), op("plan", Cause, 20, 5000, value(Down), items(harmed...), live))
	}
	runCases(t, Bystanders, []testCase{
		{"kept", beside(history.OK, "n2"), ""},
		{"lost with the leader", beside(history.No, "n2"), ruleOutlastsElection},
		{"lost with the majority", beside(history.No, "n1", "n2", "n3"), ""},
	})
}

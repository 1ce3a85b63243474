package judge

import (
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestMissingVoters(t *testing.T) {
	misses := func(who, fault string) []history.Op {
		return ops(op("plan", Recovered, 1, 1),
			op("plan", Cause, 60_000, 70_000, value(Down), text(fault), name("n2"), items("n1", "n2", "n3")),
			op("n1.1", StatusSample, 65_000, 65_000, items("voter-missing"), text("1 of 3 machines is unreachable: "+who+": no response. On n3: slow. ")))
	}
	runCases(t, Status, []testCase{
		{"the victim", misses("n2", "kill"), ""},
		{"another one", misses("n3", "kill"), "a problem names the machine that has its cause"},
		{"any may be late", misses("n3", "power cut of all"), ""},
	})
}

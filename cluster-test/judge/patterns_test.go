package judge

import (
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestPatterns(t *testing.T) {
	// The cause is on n1 from second 100 to second 140, and three machines sample their status just before its end.
	with := func(kind, fault string, more ...history.Op) []history.Op {
		cause := op("plan", Cause, 100_000, 140_000, value(kind), name("n1"))
		cause.Error = fault
		h := ops(op("plan", Recovered, 1, 1), cause)
		for _, process := range []string{"n1.1", "n2.1", "n3.1"} {
			h = append(h, op(process, StatusSample, 139_000, 139_000))
		}
		return append(h, more...)
	}
	shows := func(process string, second int64, code, machine, text string) history.Op {
		o := op(process, Pattern, second*1000, second*1000, name(code), value(machine))
		o.Error = text
		return o
	}
	clock := func(process string) history.Op { return shows(process, 139, "clock-apart", "n1", "") }
	runCases(t, func(h []history.Op) Verdict {
		v := Verdict{Counts: map[string]int{}}
		checkPatterns(&v, h)
		return v
	}, []testCase{
		{"a clock", with(WrongClock, "", clock("n1.1"), clock("n2.1"), clock("n3.1")), ""},
		{"one does not show it", with(WrongClock, "", clock("n1.1"), clock("n2.1")), rulePatternShown},
		{"a queue", with(Client, FaultyProgram, shows("n2.1", 139, "queue-stands", "n1", Faulty)), ""},
		{"a long job", with(Client, FaultyProgram, shows("n2.1", 139, "queue-stands", "n1", "long")), ruleNoFalsePattern},
		{"the wrong machine", with(Client, FaultyProgram, shows("n2.1", 139, "queue-stands", "n2", Faulty)), ruleNoFalsePattern},
		{"too late", with(Client, FaultyProgram, shows("n2.1", 171, "queue-stands", "n1", Faulty)), ruleNoFalsePattern},
		{"a sole voter", with(Operator, "", op("n1.1", StatusSample, 138_000, 138_000, name("n1 ")), shows("n1.1", 139, voterAlone, "n1", "")), ""},
		{"one of two voters", with(Operator, "", op("n1.1", StatusSample, 138_000, 138_000, name("n1 n2 ")), shows("n1.1", 139, voterAlone, "n1", "")),
			ruleNoFalsePattern},
		{"intended dead letters", with(Client, "", shows("n1.1", 300, workUndone, "n1", `queue "graph" has dead letters`)), ""},
		{"other dead letters", with(Client, "", shows("n1.1", 300, workUndone, "n1", `queue "jobs" has dead letters`)), ruleNoFalsePattern},
		{"a run after a crash", with(Down, "kill", shows("n1.1", 150, workUndone, "n1", `the last run of schedule "a"`)), ""},
		{"a run long after it", with(Down, "kill", op("plan", Recovered, 141_000, 141_000), shows("n1.1", 300, workUndone, "n1", `the last run of schedule "a"`)), ruleNoFalsePattern},
		{"no crashes", with(Down, "kill", shows("n1.1", 139, "crash-loop", "n1", "")), ruleNoFalsePattern},
	})
}

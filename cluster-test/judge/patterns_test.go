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
		{"no crashes", with(Down, "kill", shows("n1.1", 139, "crash-loop", "n1", "")), ruleNoFalsePattern},
	})
}

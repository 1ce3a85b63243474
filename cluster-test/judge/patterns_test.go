package judge

import (
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestPatterns(t *testing.T) {
	// The cause is on n1 from second 100 to second 140, and three machines look just before its end.
	with := func(kind, fault string, more ...history.Op) []history.Op {
		cause := op("plan", Cause, 100_000, 140_000, value(kind), name("n1"))
		cause.Error = fault
		h := ops(op("plan", Calm, 1, 1), cause)
		for _, process := range []string{"n1.1", "n2.1", "n3.1"} {
			h = append(h, op(process, Said, 139_000, 139_000))
		}
		return append(h, more...)
	}
	shows := func(process string, second int64, code, machine, text string) history.Op {
		o := op(process, Pattern, second*1000, second*1000, name(code), value(machine))
		o.Error = text
		return o
	}
	clock := func(process string) history.Op { return shows(process, 139, "clock-apart", "n1", "") }
	table(t, func(h []history.Op) Verdict {
		v := Verdict{Counts: map[string]int{}}
		judgePatterns(&v, h)
		return v
	}, []row{
		{"a clock", with(WrongClock, "", clock("n1.1"), clock("n2.1"), clock("n3.1")), ""},
		{"one does not show it", with(WrongClock, "", clock("n1.1"), clock("n2.1")), missedPattern},
		{"a queue", with(Client, OddProgram, shows("n2.1", 139, "queue-stands", "n1", Faulty)), ""},
		{"a long job", with(Client, OddProgram, shows("n2.1", 139, "queue-stands", "n1", "long")), falseAlarm},
		{"the wrong machine", with(Client, OddProgram, shows("n2.1", 139, "queue-stands", "n2", Faulty)), falseAlarm},
		{"too late", with(Client, OddProgram, shows("n2.1", 171, "queue-stands", "n1", Faulty)), falseAlarm},
		{"no crashes", with(Down, "kill", shows("n1.1", 139, "crash-loop", "n1", "")), falseAlarm},
	})
}

package judge

import (
	"testing"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestSchedules(t *testing.T) {
	slot := func(ms int64) func(*history.Op) {
		return func(o *history.Op) { o.Item = Slot(time.Unix(0, ms*1e6)) }
	}
	run := func(process string, f, at, from, to int64, more ...func(*history.Op)) history.Op {
		return op(process, ScheduleRun, from, to, append(more, fence(f), slot(at))...)
	}
	ack := func(f, at, times int64) history.Op { return op("a", RunAcked, 1e6, 1e6, fence(f), slot(at), n(times)) }
	wiped := op("rig", Fault, 2000, 30_000, func(o *history.Op) {
		o.Item = "kill all"
		o.Name = "a"
		o.Items = []string{"b", "c"}
	})
	clock := op("rig", Clock, 0, 0) // it was 0 in 1970
	two := ops(clock, run("a", 5, 1000, 1000, 1200), run("b", 7, 2000, 2000, 2200))
	runCases(t, Schedules, []testCase{
		{"one after the other", concat(two, ops(ack(5, 1000, 1), ack(7, 2000, 1))), ""},
		{"begun again", ops(run("a", 5, 1000, 1000, 1200, pending), run("b", 7, 1000, 5000, 5200), ack(7, 1000, 1)), ""},
		{"ended twice", concat(two, ops(ack(5, 1000, 2))), "no slot ends twice"},
		{"ended by nobody", concat(two, ops(ack(6, 1000, 1))), "what is acknowledged was run"},
		{"the next began in it", ops(run("a", 5, 1000, 1000, 2100), run("b", 7, 2000, 2000, 2200), ack(5, 1000, 1)), "one run is over before the next one begins"},
		{"the next began while one went on that was lost", ops(run("a", 5, 1000, 1000, 2100), run("b", 7, 1000, 2000, 2200), ack(7, 1000, 1)), ""},
		{"an older slot comes later", ops(run("a", 5, 2000, 2000, 2200), run("b", 7, 1000, 3000, 3200)), "no slot is begun after a later one"},
		{"with Once begun again", ops(run("a", 5, 1000, 1000, 1200, name(Once)), run("b", 7, 1000, 5000, 5200, name(Once))), "with Once no run is begun again"},
		{"before its time", ops(clock, run("a", 5, 9000, 1000, 1200)), "one wrong clock moves no job"},
		{"triggered", ops(clock, op("a", Trigger, 1, 2), run("a", 5, 9000, 1000, 1200, live), op("a", TriggersDrained, 1e6, 1e6)), ""},
		{"triggered, and never run", ops(op("a", Trigger, 1, 2), op("a", TriggersDrained, 1e6, 1e6)), "what is triggered is run"},
		{"run twice", ops(op("a", Trigger, 1, 2), run("a", 5, 1, 1000, 1200, live), run("a", 7, 2, 1300, 1400, live)), "what is triggered is run"},
		{"nothing for a minute", ops(run("a", 5, 1000, 1000, 1200), run("b", 7, 61_000, 61_000, 61_200)), "each slot is begun, or a later one"},
		{"nothing for a minute, since all were dead", ops(run("a", 5, 1000, 1000, 1200), wiped, run("b", 7, 61_000, 61_000, 61_200)), ""},
	})
}

// A fault lasts until all nodes have caught up.
func TestLeaseFaults(t *testing.T) {
	kill := func(from, to int64) history.Op {
		return op("rig", Fault, from, to, func(o *history.Op) { o.Item = "kill" })
	}
	all := leaseFaults(ops(kill(1, 2), op("rig", Recovered, 20, 20), kill(21, 30), kill(31, 32), op("rig", Recovered, 25, 25)))
	if len(all) != 3 || all[0].Return != 20e6 || all[1].Return != 30e6 || all[2].Return != 32e6 {
		t.Errorf("%v", all)
	}
}

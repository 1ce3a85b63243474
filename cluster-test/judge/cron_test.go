package judge

import (
	"testing"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestCron(t *testing.T) {
	runsAt := func(seconds ...int64) []history.Op {
		h := ops(history.Op{Kind: Clock, Call: 1, N: 1}, history.Op{Kind: Recovered, Call: 2, Return: 2})
		for _, s := range seconds {
			h = append(h, history.Op{Kind: ScheduleRun, Item: Slot(time.Unix(s, 0)), Call: s * 1e9, Return: s * 1e9, Result: history.OK})
		}
		return append(h, history.Op{Kind: WorkloadEnd, Call: 200e9, Return: 200e9})
	}
	const rule = "a job runs at the times of its line"
	runCases(t, Cron, []testCase{
		{"each minute", runsAt(60, 120, 180), ""},
		{"one is left out", runsAt(60, 180), rule},
		{"it stops", runsAt(60, 120), rule},
		{"one is between two minutes", runsAt(60, 90, 120, 180), rule},
	})
}

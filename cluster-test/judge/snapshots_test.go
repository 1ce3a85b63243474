package judge

import (
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestSnapshots(t *testing.T) {
	save := op("a.1", Save, 1, 2, value("s"), n(7), fence(5))
	opened := func(r history.Result, rev int64) history.Op {
		return op("a.2", Opened, 8, 9, value("s"), n(rev), result(r))
	}
	const opens = "each snapshot opens"
	runCases(t, Snapshots, []testCase{
		{"one that opens", ops(save, opened(history.OK, 7)), ""},
		{"one that the node took by itself", ops(opened(history.OK, 9)), ""},
		{"one could not be taken", ops(op("a.1", Save, 1, 2, result(history.No))), ""},
		{"it lacks what was acknowledged", ops(op("a.1", Save, 1, 2, value("s"), n(7), fence(9))), "a snapshot has what its node had acknowledged"},
		{"it is damaged", ops(save, opened(history.No, 0)), opens},
		{"it has other data", ops(save, opened(history.OK, 6)), opens},
	})
}

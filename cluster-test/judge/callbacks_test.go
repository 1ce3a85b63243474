package judge

import (
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestCallbacks(t *testing.T) {
	const rule = "the next leader's callback begins after the last one's has returned"
	lost := func(o *history.Op) { o.Result = history.No }
	runCases(t, Elections, []testCase{
		{"one after another", ops(op("a", Lead, 0, 10), op("b", Lead, 10, 20), op("a", Lead, 30, 40)), ""},
		{"two elections", ops(op("a", Lead, 0, 10), op("b", Lead, 5, 20, name("y"))), ""},
		{"one was lost", ops(op("a", Lead, 0, 10, lost), op("b", Lead, 5, 20)), ""},
		{"its process died in it", ops(op("a", Lead, 0, 0, pending), op("b", Lead, 5, 20)), ""},
		{"two at a time", ops(op("a", Lead, 0, 10), op("b", Lead, 5, 20)), rule},
		{"one within a long one", ops(op("a", Lead, 0, 100), op("b", Lead, 10, 20), op("c", Lead, 50, 60)), rule},
		{"what is wrong with a lock", concat(hold("a", 7, 10, 20), hold("b", 5, 30, 40)), "fences strictly grow, and nobody holds after the next one does"},
	})
}

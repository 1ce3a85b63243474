package judge

import (
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestQueueAfter(t *testing.T) {
	about := func(item string, needs ...string) func(*history.Op) {
		return func(o *history.Op) { o.Item, o.Items = item, needs }
	}
	graph := ops(op("a", Enqueue, 1, 2, about("1")), op("a", Enqueue, 3, 4, about("2", "1")))
	begins := func(item string, at, f int64) history.Op { return op("b", Deliver, at, at, about(item), fence(f)) }
	settles := func(at, f int64, r history.Result) history.Op {
		return op("b", Settle, at, at+5, about("1"), fence(f), ends(r))
	}
	const early = "nothing begins before what it waits for is done"
	table(t, Queue, []row{
		{"one after the other", concat(graph, ops(begins("1", 5, 5), settles(6, 5, history.OK), begins("2", 7, 7))), ""},
		{"perhaps settled", concat(graph, ops(begins("1", 5, 5), settles(6, 5, history.Unknown), begins("2", 7, 7))), ""},
		{"it still waits", concat(graph, ops(begins("1", 5, 5))), ""},
		{"the first never began", concat(graph, ops(begins("2", 7, 7))), early},
		{"the first still runs", concat(graph, ops(begins("1", 5, 5), begins("2", 7, 7), settles(8, 5, history.OK))), early},
		{"the first was not settled", concat(graph, ops(begins("1", 5, 5), settles(6, 5, history.No), begins("2", 20, 7))), early},
		{"the first came again", concat(graph, ops(begins("1", 5, 5), settles(6, 5, history.Unknown), begins("2", 7, 7), begins("1", 9, 9))), early},
	})
}

package judge

import (
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestViews(t *testing.T) {
	write := func(process, value string, call, end int64, more ...func(*history.Op)) history.Op {
		return op(process, RowWrite, call, end, append(more, func(o *history.Op) { o.Item = value })...)
	}
	other := func(o *history.Op) { o.Client = 1 }
	emptyAt := func(at int64) func(*history.Op) { return n(at * 1e6) }
	two := ops(write("a", "1", 1, 2), write("a", "2", 3, 6))
	runCases(t, Views, []testCase{
		{"the latest write", concat(two, ops(op("b", ViewRead, 7, 8, items("x=2")))), ""},
		{"during a write", concat(two, ops(op("b", ViewRead, 4, 5, items("x=1")), op("c", ViewRead, 4, 5, items("x=2")))), ""},
		{"before any write has ended", concat(two, ops(op("b", ViewRead, 1, 2))), ""},
		{"an old value", concat(two, ops(op("b", ViewRead, 7, 8, items("x=1")))), ruleViewCurrent},
		{"a missing row", concat(two, ops(op("b", ViewRead, 7, 8))), ruleViewCurrent},
		{"a deletion", concat(two, ops(write("a", "", 7, 8), op("b", ViewRead, 9, 10))), ""},
		{"a deleted row is back", concat(two, ops(write("a", "", 7, 8), op("b", ViewRead, 9, 10, items("x=2")))), ruleViewCurrent},
		{"a late write", ops(write("a", "1", 1, 2, result(history.Unknown)), write("a", "2", 3, 4), op("b", ViewRead, 5, 6, items("x=1"))), ""},
		{"a failed write", ops(write("a", "1", 1, 2, result(history.No)), op("b", ViewRead, 5, 6, items("x=1"))), ruleViewWritten},
		{"a row that nobody wrote", ops(op("b", ViewRead, 5, 6, items("y=1"))), ruleViewWritten},
		{"a cached view lacks a foreign write", concat(two, ops(op("b", CachedViewRead, 7, 8, live, items("x=1")))), ""},
		{"a stale view lacks an own write", concat(two, ops(op("a", CachedViewRead, 7, 8, items("x=1")))), ""},
		{"a fresh one does", concat(two, ops(op("a", CachedViewRead, 7, 8, live, items("x=1")))), ruleCachedViewOwn},
		{"a new member lacks a later write", concat(two, ops(op("b", CachedViewRead, 7, 8, emptyAt(4), items("x=1")))), ""},
		{"a new member looks empty", concat(two, ops(op("b", CachedViewRead, 7, 8, emptyAt(4)))), ruleNewMember},
		{"a new member shows old data", concat(two, ops(op("b", CachedViewRead, 8, 9, emptyAt(7), items("x=1")))), ruleNewMember},
		{"calls of different reconcilers", ops(op("a", RowCall, 1, 4), op("a", RowCall, 2, 3, other), op("b", RowCall, 2, 3), op("a", RowCall, 4, 5)), ""},
		{"calls of one reconciler", ops(op("a", RowCall, 1, 4), op("a", RowCall, 2, 3)), ruleCallsSerial},
		{"calls of two holders", ops(op("a", Lead, 1, 4), op("b", Lead, 2, 3)), ruleSharedSerial},
		{"the work is done", ops(op("a", FinalRows, 1, 1, items("x=1")), op("a", FinalWork, 1, 1, items("x=1"))), ""},
		{"the work is outdated", ops(op("a", FinalRows, 1, 1, items("x=2")), op("a", FinalWork, 1, 1, items("x=1"))), ruleWorkMatches},
	})
}

package judge

import (
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestDormantData(t *testing.T) {
	after := func(fault history.Op, left ...string) []history.Op {
		return ops(op("plan", Dormant, 1, 1, n(10), items("a=1", "b=2")), fault, op("plan", Dormant, 9, 9, items(left...)))
	}
	restore := op("plan", Loss, 4, 5, n(10))
	runCases(t, DormantData, []testCase{
		{"all comes back", after(restore, "a=1", "b=2"), ""},
		{"a key is gone", after(restore, "a=1"), ruleDormantUnchanged},
		{"a value is empty", after(restore, "a=1", "b="), ruleDormantUnchanged},
		{"the snapshot is older", after(op("plan", Loss, 4, 5, n(9)), "a=1"), ""},
		{"a bit has hit it", after(op("plan", Flipped, 4, 5, text("queue/dormant/")), "a=1", "b=3"), ""},
		{"a bit has hit another key", after(op("plan", Flipped, 4, 5, text("kv/1")), "a=1", "b=3"), ruleDormantUnchanged},
	})
}

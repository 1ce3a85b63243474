package judge

import (
	"slices"
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

func ofRecipe(name string) func(*history.Op) { return func(o *history.Op) { o.Recipe = name } }

func TestFleet(t *testing.T) {
	of := func(process string, at int64) []history.Op {
		return ops(op(process, Acquire, at, at, ofRecipe("lock")), op(process, Current, at, at, n(2)), op(process, Deliver, at, at),
			op(process, Seen, at, at, live, items("a.1@1", "b.1@1")), op(process, Tend, at, at, name("key of "+process)))
	}
	begin := ops(op("rig", Fault, 1, 10), op("rig", Calm, 11, 11, items(MemberOf("a", "1"), MemberOf("b", ""))), op("a.1", Change, 12, 13, n(2)))
	all := concat(begin, of("a.1", 20), of("b.1", 30))
	rows := []row{
		{"all do all", all, ""},
		{"one did all before the fault ended", concat(of("b.1", 5), begin, of("a.1", 20)), everyMachine},
		{"one has both keys", concat(all[:len(all)-1], ops(op("a.1", Tend, 40, 40, name("key of b.1")))), everyMachine},
		{"the version is of before", slices.Delete(slices.Clone(all), 2, 3), everyMachine},
	}
	for i := len(begin); i < len(all); i++ {
		rows = append(rows, row{all[i].Process + " lacks " + all[i].Kind, slices.Delete(slices.Clone(all), i, i+1), everyMachine})
	}
	table(t, func(h []history.Op) Verdict { return Fleet(h, 2) }, rows)
}

// Only what a node did between two looks that found it without a member counts.
func TestServed(t *testing.T) {
	calm := func(at int64, b string) history.Op {
		return op("rig", Calm, at, at, items(MemberOf("a", "1"), MemberOf("b", b)))
	}
	put := func(process string, at int64) history.Op { return op(process, Put, at, at, ofRecipe("kv")) }
	h := ops(put("b.1", 0), calm(1, ""), put("a.1", 2), put("b.1", 3), op("b.1", Put, 4, 4, ofRecipe("kv"), ends(history.No)), calm(5, ""), put("b.1", 6), calm(7, "2"), put("b.1", 8), calm(9, ""))
	if got := Served(h); got != 1 {
		t.Errorf("%d operations without a member, want 1", got)
	}
}

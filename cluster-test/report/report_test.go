package report

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
)

// op is an operation that began and ended at these times, in milliseconds.
func op(process, kind string, call, end int64, more ...func(*history.Op)) history.Op {
	o := history.Op{Process: process, Recipe: "lock", Kind: kind, Call: call * 1e6, Return: end * 1e6, Result: history.OK}
	for _, f := range more {
		f(&o)
	}
	return o
}

func fault(process, kind string, from, to int64) history.Op {
	return op("rig", judge.Fault, from, to, func(o *history.Op) {
		o.Recipe = ""
		o.Name = process
		o.Item = kind
		o.Live = strings.Contains(kind, "leader")
	})
}

func TestMeasures(t *testing.T) {
	lock := func(process string, call, end, fence int64) history.Op {
		return op(process, judge.Acquire, call, end, func(o *history.Op) {
			o.Name = "lock/1"
			o.Fence = fence
			o.N = 3e9
		})
	}
	gaveUp := func(process string, call, end int64) history.Op {
		o := lock(process, call, end, 0)
		o.Result = history.No
		return o
	}
	put := func(end, rev int64) history.Op {
		return op("n1.1", judge.Put, end-1, end, func(o *history.Op) { o.N = rev })
	}
	saw := func(process string, at, rev int64) history.Op {
		return op(process, judge.WatchResponse, at, at, func(o *history.Op) { o.N = rev })
	}
	for _, c := range []struct {
		name string
		got  []time.Duration
		want []time.Duration
	}{
		{"the longest silence begins during the fault", silences([]history.Op{put(90, 1), put(110, 2), fault("n2.1", "kill leader", 100, 2000), put(1300, 3), put(1310, 4), put(9000, 5)}, "kill leader"), []time.Duration{7690 * time.Millisecond}},
		{"what the victim writes does not count", silences([]history.Op{fault("n1.1", "stop leader", 100, 200), put(110, 2), op("n2.1", judge.Put, 1, 300), put(400, 3)}, "stop leader"), []time.Duration{200 * time.Millisecond}},
		{"another fault", silences([]history.Op{fault("n2.1", "kill", 100, 2000), put(1300, 3)}, "kill leader"), nil},
		{"the next holder", handovers([]history.Op{lock("n1.1", 1, 2, 5), fault("n1.1", "kill", 100, 5000), lock("n2.1", 50, 3400, 7), lock("n3.1", 50, 3500, 9)}, false), []time.Duration{300 * time.Millisecond}},
		{"nobody waited for it", handovers([]history.Op{lock("n1.1", 1, 2, 5), fault("n1.1", "kill", 100, 5000), lock("n2.1", 9000, 9001, 7)}, false), nil},
		{"others gave up before", handovers([]history.Op{lock("n1.1", 1, 2, 5), fault("n1.1", "kill", 100, 5000), gaveUp("n2.1", 50, 3300), lock("n3.1", 9000, 9001, 7)}, false), []time.Duration{201 * time.Millisecond}},
		{"it came back too soon", handovers([]history.Op{lock("n1.1", 1, 2, 5), fault("n1.1", "kill", 100, 1000), lock("n2.1", 50, 1100, 7)}, false), nil},
		{"it had given it back", handovers([]history.Op{lock("n1.1", 1, 2, 5), op("n1.1", judge.Release, 3, 4, func(o *history.Op) { o.Name = "lock/1" }), fault("n1.1", "kill", 100, 5000), lock("n2.1", 50, 3400, 7)}, false), nil},
		{"it led raft", handovers([]history.Op{lock("n1.1", 1, 2, 5), fault("n1.1", "kill leader", 100, 9000), lock("n2.1", 50, 4400, 7)}, true), []time.Duration{1300 * time.Millisecond}},
		{"healed", healings([]history.Op{saw("n2.1", 50, 4), fault("n2.1", "isolate", 100, 1000), put(900, 7), saw("n3.1", 901, 7), saw("n2.1", 1200, 6), saw("n2.1", 1300, 8)}), []time.Duration{300 * time.Millisecond}},
	} {
		if !slices.Equal(c.got, c.want) {
			t.Errorf("%s: %v, want %v", c.name, c.got, c.want)
		}
	}
}

package judge

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// Fault records a fault that may make leases expire. Item is its name, Name is the affected node or process, and Items
// are others whose leases may expire. Live: the raft leader may have changed. N is the number of raft terms that began
// meanwhile. No: the fault did not take effect. In a plan, Error names the proxy nodes that used the victim's member.
const Fault = "fault"

// Slow records a period in which a real process could not reach a quorum. Only [OnRealHost] reads it.
const Slow = "slow"

// OnRealHost turns the periods in which a real host was too busy into faults. The checkers excuse nothing else.
func OnRealHost(h []history.Op) []history.Op {
	h = slices.Clone(h)
	all := []string{"n1", "n2", "n3"} // they share the host
	for i, o := range h {
		switch o.Kind {
		case Slow:
			h[i] = history.Op{Kind: Fault, Item: "busy host", Name: o.Process, Items: all, Live: true, Call: o.Call, Return: o.Return}
		case Stall:
			h[i].Return += int64(250 * time.Millisecond) // timers that are due fire one after the other
		}
	}
	return h
}

// Recovered records that no fault is left, and that all nodes are members that have completed a linearizable read.
// Items are formatted by [MemberOf].
const Recovered = "calm"

// MemberOf formats a node and its etcd member ID as an item of [Recovered].
func MemberOf(node, id string) string { return node + "=" + id }

// leaseFaults returns the faults that may have made a lease expire. Each is extended until all nodes had caught up,
// which on a busy machine takes longer than the fault.
func leaseFaults(h []history.Op) (all []history.Op) {
	last := 0 // the index of the first fault without a recovery
	for _, o := range h {
		switch {
		case o.Kind == Fault && !isHarmless(o):
			all = append(all, o)
		case o.Kind == Recovered:
			for ; last < len(all); last++ {
				all[last].Return = max(all[last].Return, o.Return)
			}
		}
	}
	return all
}

// WorkloadEnd records the time after which no new work starts.
const WorkloadEnd = "over"

// forEachGap calls f for each pair of consecutive operations before [WorkloadEnd], unless a fault affected several nodes
// around that time.
func forEachGap(h, ops []history.Op, f func(from, to history.Op)) {
	faults := leaseFaults(h)
	ops = slices.SortedFunc(slices.Values(ops), func(a, b history.Op) int { return cmp.Compare(a.Call, b.Call) })
	if i := slices.IndexFunc(h, func(o history.Op) bool { return o.Kind == WorkloadEnd }); i >= 0 {
		ops = slices.DeleteFunc(ops, func(o history.Op) bool { return o.Call > h[i].Call })
	}
	for i := 1; i < len(ops); i++ {
		from, to := ops[i-1], ops[i]
		if !slices.ContainsFunc(faults, func(t history.Op) bool { return len(t.Items) > 1 && t.Call < to.Call && leasesStableAt(t) > from.Call }) {
			f(from, to)
		}
	}
}

// IsKill reports whether the fault kills a node's own process, as opposed to the commands that it runs.
func IsKill(f history.Op) bool { return strings.HasPrefix(f.Item, "kill") && f.Item != "kill commands" }

// endedProcess reports whether the fault ended the process. Such a fault affects other processes only if it
// hits all nodes.
func endedProcess(f history.Op, process string) bool {
	return slices.ContainsFunc([]string{"kill", "stop", "power cut"}, func(kind string) bool { return strings.HasPrefix(f.Item, kind) }) &&
		(f.Name == process || slices.Contains(f.Items, process))
}

// isHarmless reports whether the fault must not make any lease expire, not even its victim's: a guard has no
// part in its program's work.
func isHarmless(f history.Op) bool { return f.Item == "lose guard" }

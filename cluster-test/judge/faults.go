package judge

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// Fault is the kind for what may cost leases: Item is the fault, Name the node or process that had it, Items
// others that it may have cost a lease, Live that raft's leader may have changed, N how many terms of raft
// began meanwhile. No: it did not take effect. In a plan, Error names the machines that its member served.
const Fault = "fault"

// Slow is the kind for a time in which no majority answered a real process. Only [OnRealHost] reads it.
const Slow = "slow"

// OnRealHost turns the times in which a real host was too busy into faults. The judges excuse nothing else.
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

// Calm is the kind that a run records once all nodes are members that have read through a
// majority again, with no fault left. Items are those of MemberOf.
const Calm = "calm"

// MemberOf says which member of etcd a node is.
func MemberOf(node, id string) string { return node + "=" + id }

// troubles are the faults that may have cost somebody a lease. Each lasts until all nodes
// had caught up: on a busy machine that takes longer than the fault.
func troubles(h []history.Op) (all []history.Op) {
	last := 0 // where those begin that are not over
	for _, o := range h {
		switch {
		case o.Kind == Fault && !harmless(o):
			all = append(all, o)
		case o.Kind == Calm:
			for ; last < len(all); last++ {
				all[last].Return = max(all[last].Return, o.Return)
			}
		}
	}
	return all
}

// Over is the kind that a run records when no new work is begun any more.
const Over = "over"

// pauses calls f for each two operations that began one after the other while there was
// work, unless all nodes were in trouble around that time.
func pauses(h, ops []history.Op, f func(from, to history.Op)) {
	troubles := troubles(h)
	ops = slices.SortedFunc(slices.Values(ops), func(a, b history.Op) int { return cmp.Compare(a.Call, b.Call) })
	if i := slices.IndexFunc(h, func(o history.Op) bool { return o.Kind == Over }); i >= 0 {
		ops = slices.DeleteFunc(ops, func(o history.Op) bool { return o.Call > h[i].Call })
	}
	for i := 1; i < len(ops); i++ {
		from, to := ops[i-1], ops[i]
		if !slices.ContainsFunc(troubles, func(t history.Op) bool { return len(t.Items) > 1 && t.Call < to.Call && calm(t) > from.Call }) {
			f(from, to)
		}
	}
}

// Killed reports whether the fault kills the process of a node. To kill its commands does not.
func Killed(f history.Op) bool { return strings.HasPrefix(f.Item, "kill") && f.Item != "kill commands" }

// ended says whether the fault ended the process. Such a fault affects other processes only if it
// hits all nodes.
func ended(f history.Op, process string) bool {
	return slices.ContainsFunc([]string{"kill", "stop", "power cut"}, func(kind string) bool { return strings.HasPrefix(f.Item, kind) }) &&
		(f.Name == process || slices.Contains(f.Items, process))
}

// harmless says whether the fault must not cost any lease, not even that of its victim: a guard has no
// part in its program's work.
func harmless(f history.Op) bool { return f.Item == "lose guard" }

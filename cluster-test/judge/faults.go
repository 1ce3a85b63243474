package judge

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
)

// Fault is the kind for the faults that the rig injected: Item is the fault, Name the process that
// had it, Items others that it may have cost a lease, Live that it led raft, N how many terms of
// raft began meanwhile. OK: a probe found that it took effect.
const Fault = "fault"

// Calm is the kind that the rig records once all nodes are members that have read through a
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

// Over is the kind that the rig records when no new work is begun any more.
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
	return slices.ContainsFunc([]string{"kill", "stop", "power cut", "broken disk", "wipe", "new address", "retire machine"}, func(kind string) bool { return strings.HasPrefix(f.Item, kind) }) &&
		(f.Name == process || slices.Contains(f.Items, process))
}

// harmless says whether the fault must not cost any lease, not even that of its victim. Deadlines
// do not depend on the wall clock, and a guard has no part in its program's work.
func harmless(f history.Op) bool {
	return strings.HasPrefix(f.Item, "clock") || f.Item == "lose guard"
}

// Void says why a run proves nothing; it is empty for a valid run. Each wanted fault must have
// taken effect while a process was working, and there must have been enough work.
func Void(h []history.Op, v Verdict, wanted []string, operations int) (reasons []string) {
	reasons = slices.Clone(v.Missing)
	if v.Operations < operations {
		reasons = append(reasons, fmt.Sprintf("%d operations are too few: %d are wanted", v.Operations, operations))
	}
	bit, failed := Faults(h)
	for _, kind := range wanted {
		if bit[kind] == 0 {
			why := failed[kind]
			if why == "" {
				why = "there was none"
			}
			reasons = append(reasons, fmt.Sprintf("the fault %q proves nothing: %s", kind, why))
		}
	}
	return reasons
}

// Faults counts, by kind, the faults that took effect while a process was working. It also says why
// the others do not count.
func Faults(h []history.Op) (bit map[string]int, failed map[string]string) {
	bit, failed = map[string]int{}, map[string]string{}
	for _, f := range h {
		switch {
		case f.Kind != Fault:
		case f.Result != history.OK:
			failed[f.Item] = "it did not bite: " + f.Error
		case !met(h, f):
			failed[f.Item] = "it met no operation"
		default:
			bit[f.Item]++
		}
	}
	return bit, failed
}

// met says whether any process was at work while the fault lasted.
func met(h []history.Op, f history.Op) bool {
	for _, o := range h {
		if o.Kind != Fault && o.Kind != Stall && o.Kind != Slow && o.Call < f.End() && o.End() > f.Call {
			return true
		}
	}
	return false
}

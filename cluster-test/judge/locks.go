package judge

import (
	"slices"

	"github.com/quorate/quorate/cluster-test/history"
)

// The operation kinds of locks and elections.
const (
	Acquire      = "acquire" // Lock, TryLock or Campaign; OK: held, with Fence; N of a lock: its lease's TTL in nanoseconds
	HolderSample = "look"    // a holder checks its own state; OK: it was valid; Live: its context was not done
	Release      = "release" // OK: the lock was held until then
	Stall        = "stall"   // the process was not scheduled in this period, for any reason
	Read         = "read"    // a read of the resource that the lock protects; N is the value
	Write        = "write"   // a write to that resource; N is the value
)

// stallGrace is how long after a stall a context may still be live, because its timer and its reader wake in any order.
const stallGrace = int64(1e6)

// Locks checks the holders of locks or leaderships, and the writes to a resource
// outside the cluster that rejects fences lower than it has seen.
//
// It requires:
//   - Every holder has a fence of its own.
//   - A holder that is seen valid later has the higher fence.
//   - A holder's context ends before another process holds, unless the holder's process was
//     stalled.
//   - No update of the counter is lost.
//   - In a plan, no lock is lost without a fault, and a dead holder's lock expires on time.
func Locks(h []history.Op) Verdict {
	v := newVerdict(h)
	names, ops := groupByName(h, func(o history.Op) bool {
		if o.Kind == Acquire || o.Kind == Release {
			v.count(o)
		}
		return slices.Contains([]string{Acquire, Release, HolderSample, Write, recoveredValue}, o.Kind)
	})
	stalls := stallsOf(h)
	for _, name := range names {
		ops := ops[name]
		v.checkUniqueFences(name, ops)
		v.checkFenceOrder(name, ops)
		v.checkContexts(name, ops, stalls)
		v.checkResource(name, ops)
	}
	v.checkLeases(h)
	return *v
}

// Counts of holders that lost a lock while their process ran.
const (
	NotifiedInTime = "holders told in time that they lost it"
	NotifiedLate   = "holders told too late"
)

const countRejectedWrites = "late writes refused"

// provesHeld reports whether o shows a holder to have been valid at some instant between its
// Call and its Return.
func provesHeld(o history.Op) bool {
	return o.Result == history.OK && (o.Kind == Acquire || o.Kind == HolderSample || o.Kind == Release)
}

func filter(ops []history.Op, f func(history.Op) bool) (matches []history.Op) {
	for _, o := range ops {
		if f(o) {
			matches = append(matches, o)
		}
	}
	return matches
}

func (v *Verdict) checkUniqueFences(name string, ops []history.Op) {
	holder := map[int64]history.Op{}
	for _, o := range ops {
		if o.Kind != Acquire || o.Result != history.OK {
			continue
		}
		if first, ok := holder[o.Fence]; ok {
			v.addViolation("every holder has a fence of its own", "%s: %v and %v", name, first, o)
		}
		holder[o.Fence] = o
	}
}

// checkFenceOrder checks that a later holder has the higher fence, and that the earlier holder no longer holds.
// Pauses excuse nothing: Valid is false on the first instruction after one.
func (v *Verdict) checkFenceOrder(name string, ops []history.Op) {
	valid := filter(ops, provesHeld)
	highest := history.Op{}
	forEachInCallOrder(valid, valid, func(o history.Op, ended []history.Op) {
		highest = maxByFence(highest, ended)
		if o.Fence < highest.Fence {
			v.addViolation("fences strictly grow, and nobody holds after the next one does", "%s: %v, after %v", name, o, highest)
		}
	})
}

// checkContexts checks that a holder's context is done before another can hold, unless its process
// was paused. checkFenceOrder covers the samples in which Valid is true.
func (v *Verdict) checkContexts(name string, ops []history.Op, stalls map[string][]history.Op) {
	highest := history.Op{}
	late := map[int64]bool{}
	lost := map[int64]bool{}
	forEachInCallOrder(filter(ops, func(o history.Op) bool { return o.Kind == HolderSample && o.Result != history.OK }),
		filter(ops, provesHeld), func(o history.Op, ended []history.Op) {
			highest = maxByFence(highest, ended)
			if inStall(stalls[o.Process], o.Call) {
				return
			}
			lost[o.Fence] = true
			if o.Live && o.Fence < highest.Fence {
				late[o.Fence] = true
				v.addViolation("a holder's context ends before its lease can", "%s: %v, after %v", name, o, highest)
			}
		})
	if len(lost) > 0 {
		v.Counts[NotifiedInTime] += len(lost) - len(late)
	}
	if len(late) > 0 {
		v.Counts[NotifiedLate] += len(late)
	}
}

func maxByFence(highest history.Op, ops []history.Op) history.Op {
	for _, o := range ops {
		if o.Fence > highest.Fence {
			highest = o
		}
	}
	return highest
}

// checkResource checks that the resource accepts no older fence and loses no update. Its operations
// are in the order in which it executed them.
func (v *Verdict) checkResource(name string, ops []history.Op) {
	known := map[int64]bool{}
	for _, o := range ops {
		known[o.Fence] = known[o.Fence] || (o.Kind == Acquire && o.Result == history.OK)
	}
	last := history.Op{}
	for _, o := range ops {
		if o.Kind == recoveredValue {
			last = o
		}
		if o.Kind != Write {
			continue
		}
		if o.Result != history.OK {
			v.Counts[countRejectedWrites]++
			continue
		}
		v.Counts["writes accepted"]++
		switch {
		case o.Fence < last.Fence:
			v.addViolation("a resource that checks fences accepts nothing older", "%s: %v, after %v", name, o, last)
		case o.N != last.N+1:
			v.addViolation("no update under a lock is lost", "%s: %v, after %v", name, o, last)
		case !known[o.Fence]:
			v.addViolation("every fence is a holder's", "%s: %v", name, o)
		}
		last = o
	}
}

func stallsOf(h []history.Op) map[string][]history.Op {
	stalls := map[string][]history.Op{}
	for _, o := range h {
		if o.Kind == Stall {
			stalls[o.Process] = append(stalls[o.Process], o)
		}
	}
	return stalls
}

// inStall reports whether at is in a stall, or so soon after one that timers which
// are due may not have fired.
func inStall(stalls []history.Op, at int64) bool {
	for _, s := range stalls {
		if s.Call <= at && at <= s.End()+stallGrace {
			return true
		}
	}
	return false
}

package judge

import (
	"slices"

	"github.com/quorate/quorate/cluster-test/history"
)

// The kinds of operations on locks and elections.
const (
	Acquire = "acquire" // Lock, TryLock or Campaign; OK: held, with Fence; N of a lock: its lease's TTL in nanoseconds
	Look    = "look"    // of a holder at itself; OK: it was valid; Live: its context had not ended
	Release = "release" // OK: it was held until then
	Stall   = "stall"   // the process was not run in this time, whoever paused it
	Read    = "read"    // of the resource that the lock protects, N is its value
	Write   = "write"   // the same
)

// lateness is how long after a stall a context may still not have ended: its timer and its reader wake
// in any order.
const lateness = int64(1e6)

// Locks judges the holders of locks or leaderships, and the writes to a resource
// outside the cluster that refuses fences lower than it has seen.
//
// It demands:
//   - Every holder has a fence of its own.
//   - A holder that is seen valid later has the higher fence.
//   - A holder's context ends before another process holds, unless the holder's process was
//     stalled.
//   - No update of the counter is lost.
//   - In a plan, no lock is lost without a fault, and a dead holder's lock ends in its time.
func Locks(h []history.Op) Verdict {
	v := newVerdict(h)
	names, ops := byName(h, func(o history.Op) bool {
		if o.Kind == Acquire || o.Kind == Release {
			v.count(o)
		}
		return slices.Contains([]string{Acquire, Release, Look, Write, cameBack}, o.Kind)
	})
	stalls := stallsOf(h)
	for _, name := range names {
		ops := ops[name]
		v.oneHolder(name, ops)
		v.oneAfterAnother(name, ops)
		v.contexts(name, ops, stalls)
		v.resource(name, ops)
	}
	v.leases(h)
	return *v
}

// Counts of holders that lost a lock while their process ran.
const (
	InTime   = "holders told in time that they lost it"
	ToldLate = "holders told too late"
)

const refused = "late writes refused"

// held says that o shows a holder to have been valid at some instant between its
// Call and its Return.
func held(o history.Op) bool {
	return o.Result == history.OK && (o.Kind == Acquire || o.Kind == Look || o.Kind == Release)
}

func choose(ops []history.Op, f func(history.Op) bool) (some []history.Op) {
	for _, o := range ops {
		if f(o) {
			some = append(some, o)
		}
	}
	return some
}

func (v *Verdict) oneHolder(name string, ops []history.Op) {
	holder := map[int64]history.Op{}
	for _, o := range ops {
		if o.Kind != Acquire || o.Result != history.OK {
			continue
		}
		if first, ok := holder[o.Fence]; ok {
			v.broken("every holder has a fence of its own", "%s: %v and %v", name, first, o)
		}
		holder[o.Fence] = o
	}
}

// oneAfterAnother: a later holder has the higher fence, and the earlier holder no longer holds.
// Pauses excuse nothing: Valid is false on the first instruction after one.
func (v *Verdict) oneAfterAnother(name string, ops []history.Op) {
	valid := choose(ops, held)
	highest := history.Op{}
	before(valid, valid, func(o history.Op, ended []history.Op) {
		highest = higher(highest, ended)
		if o.Fence < highest.Fence {
			v.broken("fences strictly grow, and nobody holds after the next one does", "%s: %v, after %v", name, o, highest)
		}
	})
}

// contexts: a holder's context ends before another can hold, unless its process
// was paused. While Valid is true it is judged by oneAfterAnother.
func (v *Verdict) contexts(name string, ops []history.Op, stalls map[string][]history.Op) {
	highest := history.Op{}
	late := map[int64]bool{}
	lost := map[int64]bool{}
	before(choose(ops, func(o history.Op) bool { return o.Kind == Look && o.Result != history.OK }), choose(ops, held), func(o history.Op, ended []history.Op) {
		highest = higher(highest, ended)
		if stalled(stalls[o.Process], o.Call) {
			return
		}
		lost[o.Fence] = true
		if o.Live && o.Fence < highest.Fence {
			late[o.Fence] = true
			v.broken("a holder's context ends before its lease can", "%s: %v, after %v", name, o, highest)
		}
	})
	if len(lost) > 0 {
		v.Counts[InTime] += len(lost) - len(late)
	}
	if len(late) > 0 {
		v.Counts[ToldLate] += len(late)
	}
}

func higher(highest history.Op, ops []history.Op) history.Op {
	for _, o := range ops {
		if o.Fence > highest.Fence {
			highest = o
		}
	}
	return highest
}

// resource: nothing older is accepted, and no update is lost. Its operations
// are in the order in which it did them.
func (v *Verdict) resource(name string, ops []history.Op) {
	known := map[int64]bool{}
	for _, o := range ops {
		known[o.Fence] = known[o.Fence] || (o.Kind == Acquire && o.Result == history.OK)
	}
	last := history.Op{}
	for _, o := range ops {
		if o.Kind == cameBack {
			last = o
		}
		if o.Kind != Write {
			continue
		}
		if o.Result != history.OK {
			v.Counts[refused]++
			continue
		}
		v.Counts["writes accepted"]++
		switch {
		case o.Fence < last.Fence:
			v.broken("a resource that checks fences accepts nothing older", "%s: %v, after %v", name, o, last)
		case o.N != last.N+1:
			v.broken("no update under a lock is lost", "%s: %v, after %v", name, o, last)
		case !known[o.Fence]:
			v.broken("every fence is a holder's", "%s: %v", name, o)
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

// stalled says whether at is in a stall, or so soon after one that timers which
// are due may not have fired.
func stalled(stalls []history.Op, at int64) bool {
	for _, s := range stalls {
		if s.Call <= at && at <= s.End()+lateness {
			return true
		}
	}
	return false
}

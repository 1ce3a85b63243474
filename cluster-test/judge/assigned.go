package judge

import (
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// The operation kinds of work sharing. Each call of the work function for a key is also recorded as a [Lead].
const (
	RunAssigned = "serve" // one call of RunAssigned
	KeyWork     = "tend"  // a sample of running work; OK: Assign gives the key to this instance
	Assignment  = "share" // Items has the owner of each key, and N is how many instances there are
	Leftovers   = "left"  // Items are the instances and locks that remain after the run
)

// maxHandover is how long an instance may keep working on a key that has moved to another instance.
const maxHandover = 2 * time.Second

// Assigned checks work sharing. The rules of [Locks] apply to the workers of each key, and each key moves to the
// instance that Assign names.
//
// It requires:
//   - One instance at a time works on a key, and every key is worked on.
//   - With an even seed, no instance has two keys more than another.
//   - RunAssigned returns after all its work has returned, and leaves nothing behind.
func Assigned(h []history.Op) Verdict {
	v := Locks(h)
	v.checkCallbackOverlap(h, "one instance at a time works on a key")
	v.checkWorkReturned(h)
	names, ops := groupByName(h, func(o history.Op) bool { return o.Kind == KeyWork })
	stalls := stallsOf(h)
	for _, name := range names {
		v.checkGaps(h, name, ops[name], "every key is worked on")
		v.checkHandover(name, ops[name], stalls)
	}
	for _, o := range h {
		if o.Kind == Leftovers && len(o.Items) > 0 {
			v.addViolation("nothing is left over", "%v", o)
		}
		if o.Kind == Assignment && !IsBalanced(o.Items, int(o.N)) {
			v.addViolation("no instance has two keys more than another", "%v", o)
		}
	}
	return v
}

// IsBalanced reports whether the keys are spread evenly over that many instances. owners has the owner of each key.
func IsBalanced(owners []string, instances int) bool {
	keys := map[string]int{}
	for _, owner := range owners {
		keys[owner]++
	}
	if instances == 0 || len(keys) < min(instances, len(owners)) {
		return false
	}
	for _, n := range keys {
		if share := len(owners) / instances; n < share || n > share+1 {
			return false
		}
	}
	return true
}

// checkHandover checks that an instance stops working on a key when Assign gives the key to another instance.
func (v *Verdict) checkHandover(name string, ops []history.Op, stalls map[string][]history.Op) {
	since := map[int64]history.Op{} // by fence
	for _, o := range ops {
		first, ok := since[o.Fence]
		switch {
		case o.Result == history.OK:
			delete(since, o.Fence)
		case !ok:
			since[o.Fence] = o
		case o.Call-first.Call > int64(maxHandover) && !inStall(stalls[o.Process], o.Call):
			v.addViolation("a key moves to the instance that Assign names", "%s: %v, after %v", name, o, first)
		}
	}
}

// checkWorkReturned checks that a process has one RunAssigned at a time, and no work outlives it.
func (v *Verdict) checkWorkReturned(h []history.Op) {
	last := map[string]history.Op{} // by process
	for _, o := range h {
		switch s := last[o.Process]; {
		case o.Kind == RunAssigned:
			last[o.Process] = o
		case o.Kind == Lead && o.End() > s.End():
			v.addViolation("RunAssigned returns when all calls of work have returned", "%v, after %v", o, s)
		}
	}
}

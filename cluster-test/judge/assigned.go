package judge

import (
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// The kinds of operations on assigned keys, beside those of elections: each call of the work on
// a key is a Lead.
const (
	Serve = "serve" // one RunAssigned
	Tend  = "tend"  // the work on a key goes on; OK: Assign names its instance
	Share = "share" // Items has the owner of each key, and N is how many instances there are
	Left  = "left"  // Items are the instances and locks that there are after the end
)

// moving is how long an instance may go on with a key that has moved to another instance.
const moving = 2 * time.Second

// Assigned judges who works on a key as it does holders of locks, and that each key has one
// instance, the one that Assign names.
//
// It demands:
//   - One instance at a time works on a key, and every key is worked on.
//   - With an even seed, no instance has two keys more than another.
//   - RunAssigned returns after all its work has returned, and leaves nothing behind.
func Assigned(h []history.Op) Verdict {
	v := Locks(h)
	v.oneCallback(h, "one instance at a time works on a key")
	v.ended(h)
	names, ops := byName(h, func(o history.Op) bool { return o.Kind == Tend })
	stalls := stallsOf(h)
	for _, name := range names {
		v.regular(h, name, ops[name], "every key is worked on")
		v.moved(name, ops[name], stalls)
	}
	for _, o := range h {
		if o.Kind == Left && len(o.Items) > 0 {
			v.broken("nothing is left over", "%v", o)
		}
		if o.Kind == Share && !Even(o.Items, int(o.N)) {
			v.broken("no instance has two keys more than another", "%v", o)
		}
	}
	return v
}

// Even reports whether the keys are shared evenly among the given number of instances. It gets the
// owner of each key.
func Even(owners []string, instances int) bool {
	keys := map[string]int{}
	for _, who := range owners {
		keys[who]++
	}
	if instances == 0 || len(keys) < min(instances, len(owners)) {
		return false
	}
	for _, n := range keys {
		if least := len(owners) / instances; n < least || n > least+1 {
			return false
		}
	}
	return true
}

// moved: an instance stops working on a key when Assign gives the key to another instance.
func (v *Verdict) moved(name string, ops []history.Op, stalls map[string][]history.Op) {
	since := map[int64]history.Op{} // by fence
	for _, o := range ops {
		first, ok := since[o.Fence]
		switch {
		case o.Result == history.OK:
			delete(since, o.Fence)
		case !ok:
			since[o.Fence] = o
		case o.Call-first.Call > int64(moving) && !stalled(stalls[o.Process], o.Call):
			v.broken("a key moves to the instance that Assign names", "%s: %v, after %v", name, o, first)
		}
	}
}

// ended: a process has one RunAssigned at a time, and no work outlives it.
func (v *Verdict) ended(h []history.Op) {
	last := map[string]history.Op{} // by process
	for _, o := range h {
		switch s := last[o.Process]; {
		case o.Kind == Serve:
			last[o.Process] = o
		case o.Kind == Lead && o.End() > s.End():
			v.broken("RunAssigned returns when all calls of work have returned", "%v, after %v", o, s)
		}
	}
}

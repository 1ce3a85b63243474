package judge

import (
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// Exit is the kind for a process that has ended by itself, with Error. Live: it has crashed.
const Exit = "exit"

const (
	// ToRecover is how long after the last fault, or after advice was followed, all must work again.
	ToRecover = 90 * time.Second
	// ToFail is how long calls may fail on a machine that no fault concerns.
	ToFail = 15 * time.Second
)

// Needed is the Item of an [Exit] if there is no majority without that node.
const Needed = "needed"

// Progress judges whether the machines work when they could.
//
// It demands:
//   - Once the faults end, all works again within [ToRecover]. The run records it if not.
//   - Calls go on while faults befall a minority of other machines.
//   - With full storage, reading, deleting and taking a lock go on.
//   - No process panics. One ends only for its own disk, or for lack of descriptors.
//
// A recipe may fail on a machine that reads a flipped bit of that recipe's keys or files.
func Progress(h []history.Op) Verdict {
	v := newVerdict(h)
	all := causesOf(h)
	flips := flipsOf(h)
	spoiled := choose(h, func(o history.Op) bool { return o.Kind == Spoiled && o.Item == Flip })
	v.Violations = slices.DeleteFunc(v.Violations, func(b Violation) bool {
		return flips.explain(b, b.Op.Recipe) || slices.ContainsFunc(spoiled, func(s history.Op) bool {
			return s.Name == nodeOf(b.Op.Process) && s.Recipe == b.Op.Recipe
		})
	})
	for _, o := range h {
		if o.Kind != Exit {
			continue
		}
		own := slices.DeleteFunc(all.felt(o.Call, o.Call, 0), func(c cause) bool { return c.Name != nodeOf(o.Process) })
		switch {
		case o.Live:
			v.broken("no process panics", "%v", o)
		case own.has(Damage, BrokenDisk, DiskFull, NoFiles):
		case slices.ContainsFunc(flips, func(f flip) bool { return f.reaches(o) }):
		case own.has(DiskLow) && own.has(Person): // the new log of a restore takes the room that was left
		case !own.has(DiskLow):
			v.broken("a node ends only if its machine leaves it no choice", "%v", o)
		case o.Item == Needed:
			v.broken("with full storage, deletes and locks go on", "%v", o)
		}
	}
	for _, s := range streaks(h) {
		if !s.failed() || s.last.Return-s.first.Call < int64(ToFail) {
			continue
		}
		switch felt := all.felt(s.first.Call, s.last.Call, ToFail).harmful(); {
		case len(felt) == 1 && felt.has(DiskLow, DatabaseFull, QuotaFull):
			if slices.Contains([]string{TryRead, TryDelete, TryLock}, s.last.Name) {
				v.broken("with full storage, deletes and locks go on", "from %v to %v", s.first, s.last)
			}
		case !slices.ContainsFunc(felt, func(c cause) bool {
			return c.Name == "" || slices.Contains(c.Items, nodeOf(s.last.Process)) || s.last.Name == TryFiles // they need two machines
		}):
			v.broken("calls go on while a minority of other machines fails", "from %v to %v", s.first, s.last)
		}
	}
	return *v
}

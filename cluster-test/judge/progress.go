package judge

import (
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// Exit records a process that exited by itself, with Error. Live: it has crashed.
const Exit = "exit"

const (
	// MaxRecoveryTime is how long after the last fault, or after advice was followed, everything must work again.
	MaxRecoveryTime = 90 * time.Second
	// MaxFailureTime is how long calls may fail on a machine that no fault affects.
	MaxFailureTime = 15 * time.Second
)

// NeededForQuorum is the Item of an [Exit] if there is no majority without that node.
const NeededForQuorum = "needed"

// Progress checks liveness: machines work whenever the faults allow it.
//
// It requires:
//   - Once the faults end, everything works again within [MaxRecoveryTime]. The run records it if not.
//   - Calls succeed while faults affect a minority of other machines.
//   - With full storage, reading, deleting and taking a lock still work.
//   - No process panics. A process exits only because of its own disk, or for lack of descriptors.
//
// A recipe may fail on a machine that reads a flipped bit of that recipe's keys or files.
func Progress(h []history.Op) Verdict {
	v := newVerdict(h)
	all := causesOf(h)
	flips := flipsOf(h)
	corrupted := filter(h, func(o history.Op) bool { return o.Kind == FileCorrupted && o.Item == Flip })
	v.Violations = slices.DeleteFunc(v.Violations, func(b Violation) bool {
		return flips.explain(b, b.Op.Recipe) || slices.ContainsFunc(corrupted, func(s history.Op) bool {
			return s.Name == nodeOf(b.Op.Process) && s.Recipe == b.Op.Recipe
		})
	})
	for _, o := range h {
		if o.Kind != Exit {
			continue
		}
		own := slices.DeleteFunc(all.active(o.Call, o.Call, 0), func(c cause) bool { return c.Name != nodeOf(o.Process) })
		switch {
		case o.Live:
			v.addViolation("no process panics", "%v", o)
		case own.has(Corruption, BrokenDisk, DiskFull, NoDescriptors):
		case slices.ContainsFunc(flips, func(f flip) bool { return f.overlaps(o) }), asksForWALRecovery(h, o):
		case own.has(DiskLow) && own.has(Operator): // the new WAL of a restore takes the remaining space
		case !own.has(DiskLow):
			v.addViolation("a node ends only if its machine leaves it no choice", "%v", o)
		case o.Item == NeededForQuorum:
			v.addViolation("with full storage, deletes and locks go on", "%v", o)
		}
	}
	for _, s := range streaksOf(h) {
		if !s.failed() || s.last.Return-s.first.Call < int64(MaxFailureTime) {
			continue
		}
		switch active := all.active(s.first.Call, s.last.Call, MaxFailureTime).harmful(); {
		case len(active) == 1 && active.has(DiskLow, DatabaseFull, QuotaFull):
			if slices.Contains([]string{ProbeRead, ProbeDelete, ProbeLock}, s.last.Name) {
				v.addViolation("with full storage, deletes and locks go on", "from %v to %v", s.first, s.last)
			}
		case !slices.ContainsFunc(active, func(c cause) bool {
			return c.Name == "" || slices.Contains(c.Items, nodeOf(s.last.Process)) || s.last.Name == ProbeFiles // they need two machines
		}):
			v.addViolation("calls go on while a minority of other machines fails", "from %v to %v", s.first, s.last)
		}
	}
	return *v
}

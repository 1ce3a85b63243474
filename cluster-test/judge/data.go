package judge

import (
	"slices"
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
)

// The operation kinds for detecting data loss.
const (
	WriteAcked   = "wrote"    // the key Item, which nobody deletes, was acknowledged at the revision N; its value is ValueOf(Item)
	FinalKeys    = "stock"    // Items are those keys, each as key=value, as a process reads them after the run
	Restored     = "restored" // Items are the value stored before a snapshot, and the value read after its restore
	DataRetained = "aside"    // the machine Name reported that it retains its data, because of Item; No: that data is gone
	ContentHash  = "contents" // like Hash, but only of the keys and values at the revision N
)

// ValueOf returns the value of a key of [WriteAcked].
func ValueOf(key string) string { return "of " + key }

// Data checks the final contents of the store, also across restores, take-overs and corruption.
//
// It requires:
//   - No acknowledged write is lost, unless no machine had it any more, or the operator was warned.
//   - Each key has the value that was written.
//   - A restore brings back the values of its snapshot, and removes what is newer.
//   - Data that a node reports as retained stays on its disk.
//   - In the end all members have the same keys and values, also after a flipped bit.
func Data(h []history.Op) Verdict {
	v := &Verdict{Counts: map[string]int{}}
	all, flips := lossesOf(h), flipsOf(h)
	written := filter(h, func(o history.Op) bool { return o.Kind == WriteAcked })
	for _, o := range h {
		switch o.Kind {
		case FinalKeys:
			v.checkFinalKeys(o, written, all, flips)
		case Restored:
			v.Counts["restores that were read back"]++
			if o.Items[0] != o.Items[1] {
				v.addViolation(ruleRestore, "%v", o)
			}
		case DataRetained:
			v.Counts["promises to keep data"]++
			if o.Result != history.OK {
				v.addViolation("data that a node says it keeps stays on its disk", "%v", o)
			}
		}
	}
	v.checkSameData(h)
	return *v
}

const ruleRestore = "a restore brings back its snapshot, and nothing newer"

func (v *Verdict) checkFinalKeys(final history.Op, written []history.Op, all losses, flips flips) {
	values := map[string]string{}
	for _, item := range final.Items {
		key, value, _ := strings.Cut(item, "=")
		values[key] = value
	}
	for _, w := range written {
		flipped := slices.ContainsFunc(flips, func(f flip) bool { return f.overlaps(final) && (f.Live || f.corrupts(w)) })
		if w.Return > final.Call || flipped {
			continue
		}
		value, exists := values[w.Item]
		later := slices.DeleteFunc(slices.Clone(all), func(l loss) bool { return l.End() <= w.Call })
		switch {
		case exists && value != ValueOf(w.Item):
			v.addViolation("each key has the value that was written", "%v is %q at %s", w, value, final.Process)
		case exists && later.mustRemove(w):
			v.addViolation(ruleRestore, "%v is still at %s", w, final.Process)
		case exists:
			v.Operations++
			continue
		case len(later) == 0:
			v.addViolation("what is acknowledged is there for good", "%v is not at %s", w, final.Process)
		case slices.ContainsFunc(later, func(l loss) bool { return w.N > l.N }):
			continue
		default:
			v.addViolation("advice loses nothing that a machine still had, unless it says so", "%v is not at %s after %v", w, final.Process, later[0].Op)
		}
		return
	}
}

// mustRemove reports whether a restore must have removed the write, and no later loss can have undone that restore.
func (all losses) mustRemove(w history.Op) bool {
	for i, l := range all {
		newer := w.N > l.N && w.Return < l.Call
		if l.Result == history.OK && newer && !all[i+1:].mayUndo(l.Op) {
			return true
		}
	}
	return false
}

// checkSameData compares the members' checksums. Only checksums with the same compaction revision are comparable.
// An undetected flipped bit may remain in a machine's old revisions, but not in its current values.
func (v *Verdict) checkSameData(h []history.Op) {
	type state struct {
		kind          string
		at, compacted int64
	}
	first, flips := map[state]history.Op{}, flipsOf(h)
	for _, o := range h {
		if o.Kind != Hash && o.Kind != ContentHash {
			continue
		}
		if o.Kind == Hash && slices.ContainsFunc(flips, func(f flip) bool { return f.Name == nodeOf(o.Process) && !f.detected(h) }) {
			continue
		}
		s := state{o.Kind, o.N, o.Fence}
		was, ok := first[s]
		switch {
		case !ok:
			first[s] = o
		case was.Item != o.Item:
			v.addViolation("all members have the same data", "%v and %v", was, o)
		default:
			v.Counts["equal checksums"]++
		}
	}
}

func (f flip) detected(h []history.Op) bool {
	return slices.ContainsFunc(h, func(o history.Op) bool {
		return o.Kind == ProblemReported && o.Call > f.Call && slices.Contains(corruptionCodes, o.Name)
	})
}

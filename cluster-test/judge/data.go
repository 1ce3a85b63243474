package judge

import (
	"slices"
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
)

// The kinds by which the loss of data is judged.
const (
	Wrote    = "wrote"    // the key Item, which nobody deletes, was acknowledged at the revision N; its value is ValueOf it
	Stock    = "stock"    // Items are those keys, each as key=value, as a process finds them in the end
	Restored = "restored" // Items are what a person had stored before a snapshot, and what was there after its restore
	Aside    = "aside"    // the machine Name said that it keeps its data, because of Item; No: that data is gone
	Contents = "contents" // like Hash, but only of the keys and values at the revision N
)

// ValueOf returns the value of a key of [Wrote].
func ValueOf(key string) string { return "of " + key }

// Data judges what is there in the end, also across restores, take-overs and damage.
//
// It demands:
//   - No acknowledged write is lost, unless no machine had it any more, or a person was told so before.
//   - Each key has the value that was written.
//   - A restore brings back the values of its snapshot, and removes what is newer.
//   - Data that a node says it keeps stays on its disk.
//   - In the end all members have the same keys and values, also after a flipped bit.
func Data(h []history.Op) Verdict {
	v := &Verdict{Counts: map[string]int{}}
	all, flips := lossesOf(h), flipsOf(h)
	written := choose(h, func(o history.Op) bool { return o.Kind == Wrote })
	for _, o := range h {
		switch o.Kind {
		case Stock:
			v.stock(o, written, all, flips)
		case Restored:
			v.Counts["restores that were read back"]++
			if o.Items[0] != o.Items[1] {
				v.broken(restores, "%v", o)
			}
		case Aside:
			v.Counts["promises to keep data"]++
			if o.Result != history.OK {
				v.broken("data that a node says it keeps stays on its disk", "%v", o)
			}
		}
	}
	v.sameData(h)
	return *v
}

const restores = "a restore brings back its snapshot, and nothing newer"

func (v *Verdict) stock(stock history.Op, written []history.Op, all losses, flips flips) {
	values := map[string]string{}
	for _, item := range stock.Items {
		key, value, _ := strings.Cut(item, "=")
		values[key] = value
	}
	for _, w := range written {
		flipped := slices.ContainsFunc(flips, func(f flip) bool { return f.reaches(stock) && (f.Live || f.hit(w)) })
		if w.Return > stock.Call || flipped {
			continue
		}
		value, there := values[w.Item]
		later := slices.DeleteFunc(slices.Clone(all), func(l loss) bool { return l.End() <= w.Call })
		switch {
		case there && value != ValueOf(w.Item):
			v.broken("each key has the value that was written", "%v is %q at %s", w, value, stock.Process)
		case there && later.remove(w):
			v.broken(restores, "%v is still at %s", w, stock.Process)
		case there:
			v.Operations++
			continue
		case len(later) == 0:
			v.broken("what is acknowledged is there for good", "%v is not at %s", w, stock.Process)
		case slices.ContainsFunc(later, func(l loss) bool { return w.N > l.N }):
			continue
		default:
			v.broken("advice loses nothing that a machine still had, unless it says so", "%v is not at %s after %v", w, stock.Process, later[0].Op)
		}
		return
	}
}

// remove reports whether a restore must have removed the write, and no later loss can have undone that restore.
func (all losses) remove(w history.Op) bool {
	for i, l := range all {
		newer := w.N > l.N && w.Return < l.Call
		if l.Result == history.OK && newer && !all[i+1:].doubt(l.Op) {
			return true
		}
	}
	return false
}

// sameData compares the members' checksums. Sums of data that was compacted at another revision say nothing.
// A flipped bit that nobody has noticed may stay in a machine's old revisions, but not in its current values.
func (v *Verdict) sameData(h []history.Op) {
	type state struct {
		kind          string
		at, compacted int64
	}
	first, flips := map[state]history.Op{}, flipsOf(h)
	for _, o := range h {
		if o.Kind != Hash && o.Kind != Contents {
			continue
		}
		if o.Kind == Hash && slices.ContainsFunc(flips, func(f flip) bool { return f.Name == nodeOf(o.Process) && !f.noticed(h) }) {
			continue
		}
		s := state{o.Kind, o.N, o.Fence}
		was, ok := first[s]
		switch {
		case !ok:
			first[s] = o
		case was.Item != o.Item:
			v.broken("all members have the same data", "%v and %v", was, o)
		default:
			v.Counts["equal checksums"]++
		}
	}
}

func (f flip) noticed(h []history.Op) bool {
	return slices.ContainsFunc(h, func(o history.Op) bool {
		return o.Kind == Told && o.Call > f.Call && slices.Contains(firstSigns, o.Name)
	})
}

package judge

import (
	"slices"

	"github.com/quorate/quorate/cluster-test/history"
)

// The kinds by which the loss of data is judged.
const (
	Wrote = "wrote" // the key Item, which nobody deletes, was acknowledged at the revision N
	Stock = "stock" // Items are those keys, as a process finds them in the end
	// Loss says that writes up to its Return may be lost, if their revision is above N. Item says why. Live:
	// nobody could know of it, so fences may go back too.
	Loss = "loss"

	Flip = "flip bit" // the Item of a Loss after which one member may answer wrongly
)

// Data judges what is there in the end, also across restores, take-overs and damage.
//
// It demands:
//   - No acknowledged write is lost, unless no machine had it any more, or a person was told so before.
//   - Members may differ after a flipped bit until that is noticed, but no longer.
func Data(h []history.Op) Verdict {
	v := &Verdict{Counts: map[string]int{}}
	losses := choose(h, func(o history.Op) bool { return o.Kind == Loss })
	for _, stock := range choose(h, func(o history.Op) bool { return o.Kind == Stock }) {
		for _, w := range h {
			if w.Kind != Wrote || w.Return > stock.Call {
				continue
			}
			if _, there := slices.BinarySearch(stock.Items, w.Item); there {
				v.Operations++
				continue
			}
			later := choose(losses, func(l history.Op) bool { return w.Call < l.End() })
			if len(later) == 0 {
				v.broken("what is acknowledged is there for good", "%v is not at %s", w, stock.Process)
				break
			} else if !slices.ContainsFunc(later, func(l history.Op) bool { return w.N > l.N }) {
				v.broken("advice loses nothing that a machine still had, unless it says so", "%v is not at %s after %v", w, stock.Process, later[0])
				break
			}
		}
	}
	switch {
	case !slices.ContainsFunc(losses, func(l history.Op) bool { return l.Item == Flip }):
		v.sameData(h, "all members have the same data")
	case slices.ContainsFunc(h, func(o history.Op) bool { return o.Kind == Told && slices.Contains(firstSigns, o.Name) }):
		v.sameData(h, "a problem ends only when its cause is gone")
	}
	return *v
}

// Trusted returns up to when the judges of recipes can follow the history: they know no loss of data. With
// fences set, it is for those that judge only who holds what, which holds across restores too.
func Trusted(h []history.Op, fences bool) int64 {
	for _, o := range h {
		if o.Kind == Loss && (o.Live || !fences) {
			return o.Call
		}
	}
	return 1 << 62
}

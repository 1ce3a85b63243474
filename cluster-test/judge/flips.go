package judge

import (
	"slices"
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
)

const (
	// Flip is the name of the fault that flips a bit.
	Flip = "flip bit"
	// Flipped says that the machine Name may read a flipped bit of a database, from Call to Return. Items are the
	// recipes whose keys were hit, and Error has those keys and their values. Live: any key may be hit.
	Flipped = "flipped"
)

type flip struct{ history.Op }

type flips []flip

func flipsOf(h []history.Op) (all flips) {
	for _, o := range h {
		if o.Kind == Flipped {
			all = append(all, flip{o})
		}
	}
	return all
}

func (f flip) concerns(recipe string) bool { return f.Live || slices.Contains(f.Items, recipe) }

// reaches reports whether the operation was on that machine at that time.
func (f flip) reaches(o history.Op) bool {
	return nodeOf(o.Process) == f.Name && f.Call <= o.End() && o.Call <= f.End()
}

// hit reports whether the bit is in what the operation has written.
func (f flip) hit(o history.Op) bool {
	return o.Item != "" && o.Call < f.Call && strings.Contains(f.Error, o.Item)
}

// explain reports whether the violation may come of reading a flipped bit.
func (all flips) explain(b Violation, recipe string) bool {
	return slices.ContainsFunc(all, func(f flip) bool {
		return f.concerns(recipe) && (slices.ContainsFunc(b.ops, f.reaches) || slices.ContainsFunc(b.ops, f.hit))
	})
}

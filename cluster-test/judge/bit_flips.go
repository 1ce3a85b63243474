package judge

import (
	"slices"
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
)

const (
	// Flip is the name of the fault that flips a bit.
	Flip = "flip bit"
	// Flipped records that the machine Name may read a flipped bit of a database, from Call to Return. Items are the
	// recipes whose keys were hit, and Error has those keys and their values. Live: any key may be hit. Unknown: the bit
	// may change what the member applies, so that all its later revisions are wrong.
	Flipped = "flipped"
	// SoleWALFlipped records that a bit has flipped inside the WAL of the machine Name, which is the only one.
	SoleWALFlipped = "flipped WAL"
)

type flip struct{ history.Op }

type flips []flip

func flipsOf(h []history.Op) (all flips) {
	for _, o := range h {
		if o.Kind == Flipped {
			f := flip{o}
			f.Live = f.Live || (f.Result == history.Unknown && f.detected(h))
			all = append(all, f)
		}
	}
	return all
}

func (f flip) affectsRecipe(recipe string) bool { return f.Live || slices.Contains(f.Items, recipe) }

// overlaps reports whether the operation ran on the flip's machine while the bit was flipped.
func (f flip) overlaps(o history.Op) bool {
	return nodeOf(o.Process) == f.Name && f.Call <= o.End() && o.Call <= f.End()
}

// corrupts reports whether the bit is in what the operation has written.
func (f flip) corrupts(o history.Op) bool {
	return o.Item != "" && o.Call < f.Call && strings.Contains(f.Error, o.Item)
}

// withoutSuspectResponses returns a recipe's operations without the responses that a flipped bit may have corrupted.
func (all flips) withoutSuspectResponses(ops []history.Op, recipe string) (trusted []history.Op) {
	for _, o := range ops {
		f, losable := lossEffects[o.Kind]
		switch {
		case !losable, !slices.ContainsFunc(all, func(f flip) bool { return f.affectsRecipe(recipe) && f.overlaps(o) }):
			trusted = append(trusted, o)
		case f.write:
			trusted = append(trusted, asIndeterminate(o))
		}
	}
	return resumeWatches(trusted)
}

// explain reports whether the violation may result from reading a flipped bit.
func (all flips) explain(b Violation, recipe string) bool {
	return slices.ContainsFunc(all, func(f flip) bool {
		return f.affectsRecipe(recipe) && (slices.ContainsFunc(b.ops, f.overlaps) || slices.ContainsFunc(b.ops, f.corrupts))
	})
}

// asksForWALRecovery reports whether exit is that of a single node which has met a flipped bit in its WAL, and names the
// command that recovers it. docs/disks.md promises no more, since completed writes may follow the bit.
func asksForWALRecovery(h []history.Op, exit history.Op) bool {
	return strings.Contains(exit.Error, "peer snapshot restore") && slices.ContainsFunc(h, func(o history.Op) bool {
		return o.Kind == SoleWALFlipped && o.Name == nodeOf(exit.Process) && o.Call <= exit.Call
	})
}

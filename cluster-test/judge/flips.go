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
	// recipes whose keys were hit, and Error has those keys and their values. Live: any key may be hit. Unknown: the bit
	// may change what the member applies, so that all its later revisions are wrong.
	Flipped = "flipped"
)

type flip struct{ history.Op }

type flips []flip

func flipsOf(h []history.Op) (all flips) {
	for _, o := range h {
		if o.Kind == Flipped {
			f := flip{o}
			f.Live = f.Live || (f.Result == history.Unknown && f.noticed(h))
			all = append(all, f)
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

// withoutAnswers returns the operations of a recipe without the answers that a flipped bit may have falsified.
func (all flips) withoutAnswers(ops []history.Op, recipe string) (sure []history.Op) {
	for _, o := range ops {
		f, hasFate := fates[o.Kind]
		switch {
		case !hasFate, !slices.ContainsFunc(all, func(f flip) bool { return f.concerns(recipe) && f.reaches(o) }):
			sure = append(sure, o)
		case f.write:
			sure = append(sure, unanswered(o))
		}
	}
	return resumeWatches(sure)
}

// explain reports whether the violation may come of reading a flipped bit.
func (all flips) explain(b Violation, recipe string) bool {
	return slices.ContainsFunc(all, func(f flip) bool {
		return f.concerns(recipe) && (slices.ContainsFunc(b.ops, f.reaches) || slices.ContainsFunc(b.ops, f.hit))
	})
}

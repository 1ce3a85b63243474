package judge

import (
	"slices"

	"github.com/quorate/quorate/cluster-test/history"
)

const (
	// Loss says that the store may have gone back to the revision N, at some time between Call and Return. Item says
	// why. Name is [ByTransaction], or empty if all data was replaced. Live: nobody could know of it, so fences may go
	// back too. OK: it is a restore that has succeeded, so the later writes must be gone.
	Loss = "loss"

	// ByTransaction is the Name of a [Loss] that has set back only plain keys and settings. Its Fence is how often
	// the command was repeated, since each try may have taken effect.
	ByTransaction = "by one transaction"
)

const never = 1 << 62

// A depth says how much a loss takes.
type depth int

const (
	ofKeys   depth = iota + 1 // plain keys
	ofData                    // also the data of recipes; fences still grow, and holders are waited out
	ofFences                  // also the fences
)

// A loss is one of a history.
type loss struct {
	history.Op
	depth depth
	safe  int64 // what had ended before this time is in the state that came back
	// Until these times the processes that have outlived the loss may show their copies of the old state.
	stale map[string]int64
}

type losses []loss

func lossesOf(h []history.Op) (all losses) {
	for _, o := range h {
		if o.Kind != Loss {
			continue
		}
		l := loss{Op: o, depth: ofData, stale: staleAfter(h, o.End())}
		if o.Live {
			l.depth = ofFences
		} else if o.Name == ByTransaction {
			l.depth = ofKeys
		}
		// The revision of a write says nothing if an earlier loss may have given it out again.
		reused := all.from(ofFences)
		for _, w := range h {
			cameBack := w.Kind == Wrote && w.N <= o.N && w.Return < o.Call
			if cameBack && !reused.doubt(w) {
				l.safe = max(l.safe, w.Call)
			}
		}
		all = append(all, l)
	}
	return all
}

// staleAfter returns when each process that had read before that time had read twice more through a majority.
func staleAfter(h []history.Op, at int64) map[string]int64 {
	stale := map[string]int64{}
	missing := map[string]int{} // reads
	for _, o := range h {
		switch {
		case o.Kind != Try || o.Result != history.OK || o.Name == TryApp:
		case o.Return < at:
			missing[o.Process] = 2
			stale[o.Process] = never
		case o.Name == TryRead:
			missing[o.Process]--
			if missing[o.Process] == 0 {
				stale[o.Process] = o.Return
			}
		}
	}
	return stale
}

// outdates reports whether the operation may show a copy from before the loss.
func (l loss) outdates(o history.Op) bool {
	f := fates[o.Kind]
	meanwhile := l.Call <= o.Call && o.Call <= l.stale[o.Process]
	return meanwhile && f.copy && f.from <= l.depth
}

// from returns the losses of at least that depth.
func (all losses) from(d depth) losses {
	return slices.DeleteFunc(slices.Clone(all), func(l loss) bool { return l.depth < d })
}

// doubt reports whether a loss may have undone the operation.
func (all losses) doubt(o history.Op) bool {
	return slices.ContainsFunc(all, func(l loss) bool { return l.safe <= o.End() && o.Call <= l.End() })
}

func (all losses) outdate(o history.Op) bool {
	return slices.ContainsFunc(all, func(l loss) bool { return l.outdates(o) })
}

// over returns when the last loss was over.
func (all losses) over() (end int64) {
	for _, l := range all {
		end = max(end, l.End())
	}
	return end
}

package judge

import (
	"slices"

	"github.com/quorate/quorate/cluster-test/history"
)

const (
	// Loss records that the store may have been rolled back to the revision N between Call and Return. Item is the
	// reason. Name is [ByTransaction], or empty if all data was replaced. Live: the loss was undetectable, so fences may
	// go back too. OK: it is a restore that has succeeded, so the later writes must be gone.
	Loss = "loss"

	// ByTransaction is the Name of a [Loss] that has rolled back only plain keys and settings. Its Fence is how often
	// the command was repeated, since each attempt may have taken effect.
	ByTransaction = "by one transaction"

	// RestoredByName replaces a [Loss] that has changed only the keys and the setting of [Restored]. It excuses nothing.
	RestoredByName = "restored by name"
)

const never = 1 << 62

// A lossScope specifies which data a loss rolls back.
type lossScope int

const (
	scopeKeys   lossScope = iota + 1 // plain keys
	scopeData                        // also the data of recipes; fences still grow, and holders are waited out
	scopeFences                      // also the fences
)

// A loss is a [Loss] operation with its derived bounds.
type loss struct {
	history.Op
	scope         lossScope
	durableBefore int64 // operations that returned before this time are in the recovered state
	// staleUntil has, for each process that survived the loss, the time until which its caches may show the old state.
	staleUntil map[string]int64
}

type losses []loss

func lossesOf(h []history.Op) (all losses) {
	for _, o := range h {
		if o.Kind != Loss {
			continue
		}
		l := loss{Op: o, scope: scopeData, staleUntil: staleDeadlines(h, o.End())}
		if o.Live {
			l.scope = scopeFences
		} else if o.Name == ByTransaction {
			l.scope = scopeKeys
		}
		// The revision of a write proves nothing if it may have been reused after an earlier loss.
		reused := all.atLeast(scopeFences)
		for _, w := range h {
			survived := w.Kind == WriteAcked && w.N <= o.N && w.Return < o.Call
			if survived && !reused.mayUndo(w) {
				l.durableBefore = max(l.durableBefore, w.Call)
			}
		}
		all = append(all, l)
	}
	return all
}

// staleDeadlines returns, for each process that was active before at, when it had completed two more linearizable reads.
func staleDeadlines(h []history.Op, at int64) map[string]int64 {
	stale := map[string]int64{}
	missing := map[string]int{} // reads
	for _, o := range h {
		switch {
		case o.Kind != Probe || o.Name == ProbeApp:
		case o.End() < at: // even if it failed: a cache also loads from a member without quorum
			missing[o.Process] = 2
			stale[o.Process] = never
		case o.Name == ProbeRead && o.Result == history.OK:
			missing[o.Process]--
			if missing[o.Process] == 0 {
				stale[o.Process] = o.Return
			}
		}
	}
	return stale
}

// makesStale reports whether the operation may show cached data from before the loss.
func (l loss) makesStale(o history.Op) bool {
	f := lossEffects[o.Kind]
	inWindow := l.Call <= o.Call && o.Call <= l.staleUntil[o.Process]
	return inWindow && f.cached && f.minScope <= l.scope
}

// atLeast returns the losses of at least that scope.
func (all losses) atLeast(d lossScope) losses {
	return slices.DeleteFunc(slices.Clone(all), func(l loss) bool { return l.scope < d })
}

// mayUndo reports whether a loss may have undone the operation.
func (all losses) mayUndo(o history.Op) bool {
	return slices.ContainsFunc(all, func(l loss) bool { return l.durableBefore <= o.End() && o.Call <= l.End() })
}

func (all losses) makeStale(o history.Op) bool {
	return slices.ContainsFunc(all, func(l loss) bool { return l.makesStale(o) })
}

// lastEnd returns when the last loss ended.
func (all losses) lastEnd() (end int64) {
	for _, l := range all {
		end = max(end, l.End())
	}
	return end
}

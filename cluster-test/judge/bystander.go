package judge

import (
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// StoodBy says that a voter of a whole site held a lock with [BystanderTTL] from Call to Return. No: it lost it then.
const StoodBy = "stood by"

// BystanderTTL leaves a holder over eight seconds for each renewal, which is enough for several split votes.
const BystanderTTL = 15 * time.Second

const outlastsElection = "a long lease outlasts the loss of another machine"

// Bystanders judges locks whose TTL is far longer than an election. Any new leader may cost the workloads their locks.
//
// It demands:
//   - Such a lock is lost only by a fault that harms the holder's machine, or the majority.
func Bystanders(h []history.Op) Verdict {
	v, all := &Verdict{Counts: map[string]int{}}, causesOf(h)
	for _, o := range choose(h, func(o history.Op) bool { return o.Kind == StoodBy }) {
		harms := func(c cause) bool { return slices.Contains(c.Items, nodeOf(o.Process)) }
		if slices.ContainsFunc(all.felt(o.Call, o.Return, 0).harmful(), harms) {
			continue
		}
		v.Counts["locks that must outlast a fault"]++
		if o.Result == history.No {
			v.broken(outlastsElection, "%v", o)
		}
	}
	return *v
}

package judge

import (
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// BystanderHeld records that a voter of a healthy site held a lock with [BystanderTTL] from Call to Return.
// No: it lost the lock at Return.
const BystanderHeld = "stood by"

// BystanderTTL leaves a holder over eight seconds for each renewal, which is enough for several split votes.
const BystanderTTL = 15 * time.Second

const ruleOutlastsElection = "a long lease outlasts the loss of another machine"

// Bystanders checks locks whose TTL is far longer than an election. The workloads cannot check this, because
// any leader change may expire their short leases.
//
// It requires:
//   - Such a lock is lost only by a fault that harms the holder's machine, or the majority.
func Bystanders(h []history.Op) Verdict {
	v, all := &Verdict{Counts: map[string]int{}}, causesOf(h)
	for _, o := range filter(h, func(o history.Op) bool { return o.Kind == BystanderHeld }) {
		harms := func(c cause) bool { return slices.Contains(c.Items, nodeOf(o.Process)) }
		if slices.ContainsFunc(all.active(o.Call, o.Return, 0).harmful(), harms) {
			continue
		}
		v.Counts["locks that must outlast a fault"]++
		if o.Result == history.No {
			v.addViolation(ruleOutlastsElection, "%v", o)
		}
	}
	return *v
}

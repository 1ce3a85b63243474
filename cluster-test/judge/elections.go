package judge

import (
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
)

// Observe records a notification of an election's observer. Fence is the leader's fence, or 0 if there is no leader.
// Item is the leader's value, which begins with the Item of its [Acquire].
const Observe = "observe"

// Lead records one call of a callback of Election.Run or RunAssigned; OK: the
// lock was not lost before it returned.
const Lead = "lead"

// Elections checks leaders, what observers see, and that the callbacks of Run do not overlap.
//
// It requires:
//   - The rules of [Locks] hold for leaders.
//   - Observers never go back to an older leader.
func Elections(h []history.Op) Verdict {
	v := Locks(h)
	v.checkCallbackOverlap(h, "the next leader's callback begins after the last one's has returned")
	type observer struct {
		process string
		client  int
	}
	last := map[observer]history.Op{}
	leaders := map[string]map[int64]string{} // campaign values, by election and fence
	for _, o := range h {
		if o.Kind == Acquire && o.Result == history.OK {
			if leaders[o.Name] == nil {
				leaders[o.Name] = map[int64]string{}
			}
			leaders[o.Name][o.Fence] = o.Item
		}
	}
	for _, o := range h {
		if o.Kind != Observe || o.Result != history.OK || o.Fence == 0 {
			continue
		}
		v.Counts["leaders observed"]++
		who := observer{o.Process, o.Client}
		if o.Fence < last[who].Fence {
			v.addViolation("an observer never goes back to an older leader", "%s: %v, after %v", o.Name, o, last[who])
		}
		last[who] = o
		if value, ok := leaders[o.Name][o.Fence]; ok && !strings.HasPrefix(o.Item+" ", value+" ") {
			v.addViolation("there is one leader a fence", "%s: %v, but %q leads", o.Name, o, value)
		}
	}
	return v
}

func (v *Verdict) checkCallbackOverlap(h []history.Op, rule string) {
	names, ops := groupByName(h, func(o history.Op) bool { return o.Kind == Lead && o.Result == history.OK })
	for _, name := range names {
		last := history.Op{}
		forEachInCallOrder(ops[name], nil, func(o history.Op, _ []history.Op) {
			if o.Call < last.Return {
				v.addViolation(rule, "%s: %v, during %v", name, o, last)
			}
			if o.Return > last.Return {
				last = o
			}
		})
	}
}

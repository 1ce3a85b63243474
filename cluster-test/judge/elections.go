package judge

import (
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
)

// Observe is the kind for the reports that an observer of an election gets: the leader's Fence, 0
// for nobody, and its value, Item, which begins with that of its Acquire.
const Observe = "observe"

// Lead is the kind of one call of a callback of Election.Run or RunAssigned; OK: the
// lock was not lost before it returned.
const Lead = "lead"

// Elections judges leaders as it does holders of locks, what observers see, and
// that callbacks of Run come one after the other.
//
// It demands:
//   - The rules of [Locks] hold for leaders.
//   - Observers never go back to an older leader.
func Elections(h []history.Op) Verdict {
	v := Locks(h)
	v.oneCallback(h, "the next leader's callback begins after the last one's has returned")
	type observer struct {
		process string
		client  int
	}
	last := map[observer]history.Op{}
	leaders := map[string]map[int64]string{} // what they campaigned with, by election and fence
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
			v.broken("an observer never goes back to an older leader", "%s: %v, after %v", o.Name, o, last[who])
		}
		last[who] = o
		if value, ok := leaders[o.Name][o.Fence]; ok && !strings.HasPrefix(o.Item+" ", value+" ") {
			v.broken("there is one leader a fence", "%s: %v, but %q leads", o.Name, o, value)
		}
	}
	return v
}

func (v *Verdict) oneCallback(h []history.Op, rule string) {
	names, ops := byName(h, func(o history.Op) bool { return o.Kind == Lead && o.Result == history.OK })
	for _, name := range names {
		last := history.Op{}
		before(ops[name], nil, func(o history.Op, _ []history.Op) {
			if o.Call < last.Return {
				v.broken(rule, "%s: %v, during %v", name, o, last)
			}
			if o.Return > last.Return {
				last = o
			}
		})
	}
}

package judge

import (
	"cmp"
	"slices"

	"github.com/quorate/quorate/cluster-test/history"
)

// Limit records a change of a semaphore's limit, to N. One client at a time
// makes them.
const Limit = "limit"

// Semaphore checks holders of weighted permits: their total never exceeds the
// limit, whose initial value limit returns. The kinds are those of locks; N of
// Acquire is the weight. A reader-writer lock is a semaphore whose writers weigh
// the limit and whose readers weigh one.
func Semaphore(h []history.Op, limit func(name string) int64) Verdict {
	v := newVerdict(h)
	names, ops := groupByName(h, func(o history.Op) bool {
		if o.Kind == Acquire || o.Kind == Release {
			v.count(o)
		}
		return provesHeld(o) || o.Kind == Limit
	})
	for _, name := range names {
		v.checkUniqueFences(name, ops[name])
		first := history.Op{Kind: Limit, N: limit(name), Result: history.OK}
		limits := filter(ops[name], func(o history.Op) bool { return o.Kind == Limit })
		v.checkLimit(name, append([]history.Op{first}, limits...), permitsOf(filter(ops[name], provesHeld)))
	}
	return *v
}

// A permit was surely held from the first time that its holder was seen valid to
// the last: it never becomes valid again.
type permit struct {
	acquire     history.Op
	first, last int64
}

func permitsOf(ops []history.Op) (permits []permit) {
	at := map[int64]int{}
	for _, o := range ops {
		i, ok := at[o.Fence]
		if !ok {
			i = len(permits)
			at[o.Fence] = i
			permits = append(permits, permit{first: o.Return})
		}
		p := &permits[i]
		if o.Kind == Acquire {
			p.acquire = o
		}
		p.first, p.last = min(p.first, o.Return), max(p.last, o.Call)
	}
	return permits
}

func (v *Verdict) checkLimit(name string, limits []history.Op, permits []permit) {
	type change struct {
		at, weight int64
		permit
	}
	var changes []change
	for _, p := range permits {
		if p.first < p.last {
			changes = append(changes, change{p.first, p.acquire.N, p}, change{p.last, -p.acquire.N, p})
		}
	}
	// A holder that leaves at the instant when another comes does not overlap with it.
	slices.SortFunc(changes, func(a, b change) int {
		return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.weight, b.weight))
	})
	now := int64(0)
	for _, c := range changes {
		now += c.weight
		if c.weight < 0 {
			continue
		}
		if limit := maxLimit(limits, c.acquire.Call, c.first); now > limit {
			v.addViolation("a semaphore is never above its limit", "%s: %d of %d are held with %v", name, now, limit, c.acquire)
		}
	}
}

// maxLimit returns the highest limit that may have been in force between from and to. An indeterminate change may
// take effect at any time until the next change.
func maxLimit(limits []history.Op, from, to int64) int64 {
	limit := int64(0)
	for i, l := range limits {
		if l.Call > to {
			break
		}
		superseded := slices.ContainsFunc(limits[i+1:], func(next history.Op) bool { return next.Result == history.OK && next.Return < from })
		if !superseded && l.Result != history.No {
			limit = max(limit, l.N)
		}
	}
	return limit
}

package judge

import (
	"cmp"
	"slices"

	"github.com/quorate/quorate/cluster-test/history"
)

// Limit is the kind of a change of a semaphore's limit, to N. One client at a time
// makes them.
const Limit = "limit"

// Semaphore judges holders of weighted permits: nobody gets one that is above the
// limit, which is at first what limit says. The kinds are those of locks; N of
// Acquire is the weight. A reader-writer lock is a semaphore whose writers weigh
// the limit and whose readers weigh one.
func Semaphore(h []history.Op, limit func(name string) int64) Verdict {
	v := newVerdict(h)
	names, ops := byName(h, func(o history.Op) bool {
		if o.Kind == Acquire || o.Kind == Release {
			v.count(o)
		}
		return held(o) || o.Kind == Limit
	})
	for _, name := range names {
		v.oneHolder(name, ops[name])
		first := history.Op{Kind: Limit, N: limit(name), Result: history.OK}
		limits := choose(ops[name], func(o history.Op) bool { return o.Kind == Limit })
		v.neverAbove(name, append([]history.Op{first}, limits...), permitsOf(choose(ops[name], held)))
	}
	return *v
}

// A permit was surely held from the first time that its holder was seen valid to
// the last: it never becomes valid again.
type permit struct {
	got         history.Op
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
			p.got = o
		}
		p.first, p.last = min(p.first, o.Return), max(p.last, o.Call)
	}
	return permits
}

func (v *Verdict) neverAbove(name string, limits []history.Op, permits []permit) {
	type change struct {
		at, weight int64
		permit
	}
	var changes []change
	for _, p := range permits {
		if p.first < p.last {
			changes = append(changes, change{p.first, p.got.N, p}, change{p.last, -p.got.N, p})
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
		if limit := highest(limits, c.got.Call, c.first); now > limit {
			v.broken("a semaphore is never above its limit", "%s: %d of %d are held with %v", name, now, limit, c.got)
		}
	}
}

// highest is the highest limit that may have been in force at any time from one
// instant to another. A change without an answer may be made at any time until the
// next.
func highest(limits []history.Op, from, to int64) int64 {
	most := int64(0)
	for i, l := range limits {
		if l.Call > to {
			break
		}
		over := slices.ContainsFunc(limits[i+1:], func(next history.Op) bool { return next.Result == history.OK && next.Return < from })
		if !over && l.Result != history.No {
			most = max(most, l.N)
		}
	}
	return most
}

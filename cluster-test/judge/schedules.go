package judge

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// The kinds of operations on schedules. Item is the slot, as Slot writes it.
const (
	Ran     = "ran"     // from the first line of the job to its last; Live: somebody had triggered it; Items: its clock then, as a slot
	Trigger = "trigger" // asks for a run; it has no Item
	Acked   = "acked"   // the end of the run Fence is in the store, and N times that of its slot
	Drained = "drained" // what was triggered by then was run
	Clock   = "clock"   // of the rig: N is the right time, in nanoseconds since 1970

	// Once is the name prefix of schedules whose runs are not begun again.
	Once = "once/"
)

// Slot is a slot's name in histories. These names sort in the order of time.
func Slot(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000000000Z") }

const (
	early   = time.Second      // by which a job may begin before its slot, since texts are cut and clocks are read one after the other
	between = 45 * time.Second // two runs, while a majority lives: a lease, an election, and a look at the clock
)

// Schedules judges runs of jobs that are due every few seconds.
//
// It demands:
//   - Each slot is begun, or a later one in its place. No slot ends twice.
//   - One run is over before the next begins. With Once, no slot is begun again.
//   - After an outage or a long run, only the newest slot is made up for.
//   - A triggered job is run.
//   - One wrong clock moves no job.
func Schedules(h []history.Op) Verdict {
	v := newVerdict(h)
	clock := slices.IndexFunc(h, func(o history.Op) bool { return o.Kind == Clock })
	// A machine that is alone goes by its own clock, and of two the slower one counts.
	all := causesOf(h)
	ownClock := slices.ContainsFunc(all, func(c cause) bool {
		return c.is(WrongClock) && (clock < 0 || len(all.felt(c.Call, c.End(), 0).harmful()) > 0)
	})
	names, ops := byName(h, func(o history.Op) bool {
		if o.Kind == Ran || o.Kind == Trigger {
			v.count(o)
		}
		return o.Kind == Ran || o.Kind == Trigger || o.Kind == Acked || o.Kind == Drained
	})
	for _, name := range names {
		runs := choose(ops[name], func(o history.Op) bool { return o.Kind == Ran })
		slices.SortStableFunc(runs, func(a, b history.Op) int { return cmp.Compare(a.Fence, b.Fence) })
		v.acked(name, runs, ops[name])
		v.triggers(name, ops[name])
		if ownClock {
			continue
		}
		v.slots(name, runs)
		v.madeUp(name, runs, all)
		v.regular(h, name, runs, "each slot is begun, or a later one")
		if clock >= 0 {
			v.due(name, runs, h[clock].N-h[clock].Call)
		}
	}
	return *v
}

// acked: the run that ended a slot was over before any later one began.
func (v *Verdict) acked(name string, runs, ops []history.Op) {
	at := map[int64]int{}
	for i, r := range runs {
		at[r.Fence] = i
	}
	seen := map[int64]bool{}
	for _, o := range ops {
		if o.Kind != Acked || seen[o.Fence] {
			continue
		}
		seen[o.Fence] = true
		v.Counts["runs acknowledged"]++
		if o.N > 1 {
			v.broken("no slot ends twice", "%s: %v", name, o)
		}
		i, ok := at[o.Fence]
		if !ok {
			v.broken("what is acknowledged was run", "%s: %v", name, o)
			continue
		}
		for _, next := range runs[i+1:] {
			if next.Call < runs[i].End() {
				v.broken("one run is over before the next one begins", "%s: %v, during %v", name, next, runs[i])
			}
		}
	}
}

// slots: they come in their order, and with Once no run is begun again.
func (v *Verdict) slots(name string, runs []history.Op) {
	last := history.Op{}
	for _, r := range runs {
		if r.Live {
			continue
		}
		switch {
		case r.Item < last.Item:
			v.broken("no slot is begun after a later one", "%s: %v, after %v", name, r, last)
		case r.Item == last.Item:
			v.Counts["runs begun again"]++
			if strings.HasPrefix(name, Once) {
				v.broken("with Once no run is begun again", "%s: %v, after %v", name, r, last)
			}
		}
		last = r
	}
}

// madeUp: no slot is begun for the first time while a later one, which is run too, is overdue. After a fault one such
// slot may be begun, since no process may have been able to add the later one yet.
func (v *Verdict) madeUp(name string, runs []history.Op, all causes) {
	runs = choose(runs, func(r history.Op) bool { return !r.Live && r.N == 1 && len(r.Items) > 0 })
	// A run that ends with its process's context counts as no attempt. Its slot begins again, also as attempt 1.
	runs = slices.CompactFunc(runs, func(a, b history.Op) bool { return a.Item == b.Item })
	for i, r := range runs {
		felt := all.felt(r.Call, r.Call, ToNotice)
		later := i + 1
		if len(felt.harmful()) > 0 {
			later++
		}
		began, err := time.Parse(time.RFC3339Nano, r.Items[0])
		if err != nil || later >= len(runs) || felt.has(WrongClock) {
			continue
		}
		if runs[later].Item < Slot(began.Add(-early)) {
			v.broken("only the newest slot is made up for", "%s: %v, before %v", name, r, runs[later])
		}
	}
}

// triggers: each is one run.
func (v *Verdict) triggers(name string, ops []history.Op) {
	surely := 0
	perhaps := 0
	runs := map[string]bool{}
	drained := false
	for _, o := range ops {
		switch {
		case o.Kind == Drained:
			drained = true
		case o.Kind == Ran && o.Live:
			runs[o.Item] = true
		case o.Kind != Trigger || o.Result == history.No:
		case o.Result == history.OK:
			surely++
		default:
			perhaps++
		}
	}
	if (drained && len(runs) < surely) || len(runs) > surely+perhaps {
		v.broken("what is triggered is run", "%s: %d runs came of %d triggers, and %d without an answer", name, len(runs), surely, perhaps)
	}
}

// regular: one run follows the other in time, unless all nodes were in trouble.
func (v *Verdict) regular(h []history.Op, name string, runs []history.Op, rule string) {
	pauses(h, runs, func(from, to history.Op) {
		const longest = "ms at most between two runs"
		pause := time.Duration(to.Call - from.Call)
		v.Counts[longest] = max(v.Counts[longest], int(pause.Milliseconds()))
		if pause > between {
			v.broken(rule, "%s: nothing between %v and %v", name, from, to)
		}
	})
}

// due: at most one clock is wrong at a time. right is the time when the machine's boot
// clock was at 0.
func (v *Verdict) due(name string, runs []history.Op, right int64) {
	for _, r := range runs {
		if now := time.Unix(0, right+r.Call).Add(early); !r.Live && r.Item > Slot(now) {
			v.broken("one wrong clock moves no job", "%s: it was %s at %v", name, Slot(now), r)
		}
	}
}

package judge

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// The operation kinds of schedules. Item is the slot, as Slot writes it.
const (
	ScheduleRun     = "ran"     // from the first line of the job to its last; Live: it was triggered; Items: its clock at the start, as a slot
	Trigger         = "trigger" // requests a run; it has no Item
	RunAcked        = "acked"   // the store has recorded the end of the run Fence, and N ends of its slot
	TriggersDrained = "drained" // all runs that were triggered by then have happened
	Clock           = "clock"   // of the rig: N is the right time, in nanoseconds since 1970

	// Once is the name prefix of schedules whose runs are never restarted.
	Once = "once/"
)

// Slot is a slot's name in histories. These names sort in the order of time.
func Slot(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000000000Z") }

const (
	earlyTolerance = time.Second      // a job may start this early, since times are truncated and clocks are read at different instants
	maxGap         = 45 * time.Second // between two runs while there is a quorum: a lease, an election, and a poll of the clock
)

// Schedules checks runs of jobs that are due every few seconds.
//
// It requires:
//   - Each slot is started, or a later slot in its place. No slot ends twice.
//   - A run ends before the next starts. With Once, no slot is restarted.
//   - After an outage or a long run, only the newest slot is caught up.
//   - A triggered job is run.
//   - One wrong clock moves no job.
func Schedules(h []history.Op) Verdict {
	v := newVerdict(h)
	clock := slices.IndexFunc(h, func(o history.Op) bool { return o.Kind == Clock })
	// A machine that is alone uses its own clock, and two machines use the slower clock.
	all := causesOf(h)
	ownClock := slices.ContainsFunc(all, func(c cause) bool {
		return c.is(WrongClock) && (clock < 0 || len(all.active(c.Call, c.End(), 0).harmful()) > 0)
	})
	names, ops := groupByName(h, func(o history.Op) bool {
		if o.Kind == ScheduleRun || o.Kind == Trigger {
			v.count(o)
		}
		return o.Kind == ScheduleRun || o.Kind == Trigger || o.Kind == RunAcked || o.Kind == TriggersDrained
	})
	for _, name := range names {
		runs := filter(ops[name], func(o history.Op) bool { return o.Kind == ScheduleRun })
		slices.SortStableFunc(runs, func(a, b history.Op) int { return cmp.Compare(a.Fence, b.Fence) })
		v.checkAckedRuns(name, runs, ops[name])
		v.checkTriggers(name, ops[name])
		if ownClock {
			continue
		}
		v.checkSlotOrder(name, runs)
		v.checkCatchUp(name, runs, all, workloadEnd(h))
		v.checkGaps(h, name, runs, "each slot is begun, or a later one")
		if clock >= 0 {
			v.checkNotEarly(name, runs, h[clock].N-h[clock].Call)
		}
	}
	return *v
}

// checkAckedRuns checks that the run that completed a slot ended before any later run started.
func (v *Verdict) checkAckedRuns(name string, runs, ops []history.Op) {
	at := map[int64]int{}
	for i, r := range runs {
		at[r.Fence] = i
	}
	seen := map[int64]bool{}
	for _, o := range ops {
		if o.Kind != RunAcked || seen[o.Fence] {
			continue
		}
		seen[o.Fence] = true
		v.Counts["runs acknowledged"]++
		if o.N > 1 {
			v.addViolation("no slot ends twice", "%s: %v", name, o)
		}
		i, ok := at[o.Fence]
		if !ok {
			v.addViolation("what is acknowledged was run", "%s: %v", name, o)
			continue
		}
		for _, next := range runs[i+1:] {
			if next.Call < runs[i].End() {
				v.addViolation("one run is over before the next one begins", "%s: %v, during %v", name, next, runs[i])
			}
		}
	}
}

// checkSlotOrder checks that slots run in order, and that with Once no run is restarted.
func (v *Verdict) checkSlotOrder(name string, runs []history.Op) {
	last := history.Op{}
	for _, r := range runs {
		if r.Live {
			continue
		}
		switch {
		case r.Item < last.Item:
			v.addViolation("no slot is begun after a later one", "%s: %v, after %v", name, r, last)
		case r.Item == last.Item:
			v.Counts["runs begun again"]++
			if strings.HasPrefix(name, Once) {
				v.addViolation("with Once no run is begun again", "%s: %v, after %v", name, r, last)
			}
		}
		last = r
	}
}

// checkCatchUp checks that no slot first starts while a later slot, which also runs, is overdue. After a fault one such
// slot may start, since no process may have been able to enqueue the later slot yet. The end of the
// workload is such an outage too: it stops all runners, and the final check starts them again.
func (v *Verdict) checkCatchUp(name string, runs []history.Op, all causes, runnersStopped int64) {
	runs = filter(runs, func(r history.Op) bool { return !r.Live && r.N == 1 && len(r.Items) > 0 })
	// A run that ends with its process's context counts as no attempt. Its slot begins again, also as attempt 1.
	runs = slices.CompactFunc(runs, func(a, b history.Op) bool { return a.Item == b.Item })
	firstAfterStop := slices.IndexFunc(runs, func(r history.Op) bool { return r.Call > runnersStopped })
	for i, r := range runs {
		active := all.active(r.Call, r.Call, MaxDetectionDelay)
		later := i + 1
		if len(active.harmful()) > 0 || i == firstAfterStop {
			later++
		}
		began, err := time.Parse(time.RFC3339Nano, r.Items[0])
		if err != nil || later >= len(runs) || active.has(WrongClock) {
			continue
		}
		if runs[later].Item < Slot(began.Add(-earlyTolerance)) {
			v.addViolation("only the newest slot is made up for", "%s: %v, before %v", name, r, runs[later])
		}
	}
}

// checkTriggers checks that each trigger causes one run.
func (v *Verdict) checkTriggers(name string, ops []history.Op) {
	acked := 0
	possible := 0
	runs := map[string]bool{}
	drained := false
	for _, o := range ops {
		switch {
		case o.Kind == TriggersDrained:
			drained = true
		case o.Kind == ScheduleRun && o.Live:
			runs[o.Item] = true
		case o.Kind != Trigger || o.Result == history.No:
		case o.Result == history.OK:
			acked++
		default:
			possible++
		}
	}
	if (drained && len(runs) < acked) || len(runs) > acked+possible {
		v.addViolation("what is triggered is run", "%s: %d runs came of %d triggers, and %d without an answer", name, len(runs), acked, possible)
	}
}

// checkGaps checks that consecutive runs are at most maxGap apart, unless a fault affected several nodes.
func (v *Verdict) checkGaps(h []history.Op, name string, runs []history.Op, rule string) {
	forEachGap(h, runs, func(from, to history.Op) {
		const longest = "ms at most between two runs"
		pause := time.Duration(to.Call - from.Call)
		v.Counts[longest] = max(v.Counts[longest], int(pause.Milliseconds()))
		if pause > maxGap {
			v.addViolation(rule, "%s: nothing between %v and %v", name, from, to)
		}
	})
}

// checkNotEarly checks that no run starts before its slot, given that at most one clock is wrong at a time.
// clockOffset is the correct time at which the history's clock was 0.
func (v *Verdict) checkNotEarly(name string, runs []history.Op, clockOffset int64) {
	for _, r := range runs {
		if now := time.Unix(0, clockOffset+r.Call).Add(earlyTolerance); !r.Live && r.Item > Slot(now) {
			v.addViolation("one wrong clock moves no job", "%s: it was %s at %v", name, Slot(now), r)
		}
	}
}

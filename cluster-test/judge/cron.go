package judge

import (
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// Cron checks the runs of a cron expression that fires every minute, at any date and in any zone.
//
// It requires:
//   - Each slot is a whole minute.
//   - Unless a clock is wrong, the slots come in their order, and none before its time.
//   - Each minute has its run, unless a fault is active then.
func Cron(h []history.Op) Verdict {
	v := newVerdict(h)
	runs := filter(h, func(o history.Op) bool { return o.Kind == ScheduleRun })
	for _, r := range runs {
		v.count(r)
		if slot := slotOf(r); !slot.Equal(slot.Truncate(time.Minute)) {
			v.addViolation("a job runs at the times of its line", "%v", r)
		}
	}
	all := causesOf(h)
	clock := slices.IndexFunc(h, func(o history.Op) bool { return o.Kind == Clock })
	if all.has(WrongClock) || clock < 0 || len(runs) == 0 {
		return *v
	}
	clockOffset := h[clock].N - h[clock].Call
	v.checkSlotOrder("cron", runs)
	v.checkNotEarly("cron", runs, clockOffset)
	end := h[len(h)-1].Call
	if workloadEnd := slices.IndexFunc(h, func(o history.Op) bool { return o.Kind == WorkloadEnd }); workloadEnd >= 0 {
		end = h[workloadEnd].Call
	}
	for due := slotOf(runs[0]).UnixNano() - clockOffset; due+int64(MaxDetectionDelay) < end; due += int64(time.Minute) {
		slot := Slot(time.Unix(0, clockOffset+due))
		ran := slices.ContainsFunc(runs, func(r history.Op) bool { return r.Item == slot })
		if !ran && len(all.active(due, due+int64(MaxDetectionDelay), MaxClearDelay).harmful()) == 0 {
			v.addViolation("a job runs at the times of its line", "nothing ran for %s, after %v", slot, runs[0])
		}
	}
	return *v
}

func slotOf(run history.Op) time.Time {
	slot, _ := time.Parse(time.RFC3339Nano, run.Item) // Slot has written it
	return slot
}

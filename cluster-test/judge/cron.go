package judge

import (
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// Cron judges the runs of a cron line for each minute, whatever the date and the zone are.
//
// It demands:
//   - Each slot is a whole minute.
//   - Unless a clock is wrong, the slots come in their order, and none before its time.
//   - Each minute has its run, unless a fault is felt then.
func Cron(h []history.Op) Verdict {
	v := newVerdict(h)
	runs := choose(h, func(o history.Op) bool { return o.Kind == Ran })
	for _, r := range runs {
		v.count(r)
		if slot := slotOf(r); !slot.Equal(slot.Truncate(time.Minute)) {
			v.broken("a job runs at the times of its line", "%v", r)
		}
	}
	all := causesOf(h)
	clock := slices.IndexFunc(h, func(o history.Op) bool { return o.Kind == Clock })
	if all.has(WrongClock) || clock < 0 || len(runs) == 0 {
		return *v
	}
	right := h[clock].N - h[clock].Call
	v.slots("cron", runs)
	v.due("cron", runs, right)
	end := h[len(h)-1].Call
	if over := slices.IndexFunc(h, func(o history.Op) bool { return o.Kind == Over }); over >= 0 {
		end = h[over].Call
	}
	for due := slotOf(runs[0]).UnixNano() - right; due+int64(ToNotice) < end; due += int64(time.Minute) {
		slot := Slot(time.Unix(0, right+due))
		ran := slices.ContainsFunc(runs, func(r history.Op) bool { return r.Item == slot })
		if !ran && len(all.felt(due, due+int64(ToNotice), ToForget).harmful()) == 0 {
			v.broken("a job runs at the times of its line", "nothing ran for %s, after %v", slot, runs[0])
		}
	}
	return *v
}

func slotOf(run history.Op) time.Time {
	slot, _ := time.Parse(time.RFC3339Nano, run.Item) // Slot has written it
	return slot
}

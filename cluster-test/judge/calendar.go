package judge

import (
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// Daily records the due times of a cron expression that fires daily, N nanoseconds after 0:00 in the zone Name. Item is
// the [Slot] at which the query began, and Items are the slots that follow. N is a multiple of 15 minutes.
const Daily = "daily"

const ruleOnceADay = "a daily job is due once a day, also when the clocks change"

// Calendar checks the cron expressions whose period is longer than any run.
//
// It requires:
//   - A daily job is due when the clock first shows its time, or a later time of that day.
func Calendar(h []history.Op) Verdict {
	v := &Verdict{}
	for _, o := range filter(h, func(o history.Op) bool { return o.Kind == Daily }) {
		zone, err := time.LoadLocation(o.Name)
		if err != nil || o.Result != history.OK {
			v.addViolation(ruleOnceADay, "%v has no times: %v", o, err)
			continue
		}
		due := slotOf(o)
		for _, slot := range o.Items {
			due = nextDaily(due, time.Duration(o.N), zone)
			if slot != Slot(due) {
				v.addViolation(ruleOnceADay, "%v has %s in place of %s", o, slot, Slot(due))
				break
			}
		}
	}
	return *v
}

// nextDaily finds the next due time by stepping through the zone's clock, so that it shares no logic with the product.
func nextDaily(after time.Time, timeOfDay time.Duration, zone *time.Location) time.Time {
	const day, step = 24 * time.Hour, 15 * time.Minute // each offset is a multiple of step
	at := after.Truncate(day).Add(-2 * day)
	for awaited := at.Add(day + timeOfDay); ; at = at.Add(step) {
		_, offset := at.In(zone).Zone()
		if shown := at.Add(time.Duration(offset) * time.Second); shown.Before(awaited) {
			continue
		}
		if at.After(after) {
			return at
		}
		awaited = awaited.Add(day)
	}
}

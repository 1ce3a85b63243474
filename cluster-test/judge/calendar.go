package judge

import (
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// Daily has the due times of a cron line for one time of each day, N nanoseconds after 0:00 in the zone Name. Item is
// the [Slot] from which they were asked for, and Items are the slots that follow. N is a multiple of 15 minutes.
const Daily = "daily"

const onceADay = "a daily job is due once a day, also when the clocks change"

// Calendar judges the cron lines that no run is long enough to wait for.
//
// It demands:
//   - A daily job is due when the clock first shows its time, or a later one of that day.
func Calendar(h []history.Op) Verdict {
	v := &Verdict{}
	for _, o := range choose(h, func(o history.Op) bool { return o.Kind == Daily }) {
		zone, err := time.LoadLocation(o.Name)
		if err != nil || o.Result != history.OK {
			v.broken(onceADay, "%v has no times: %v", o, err)
			continue
		}
		due := slotOf(o)
		for _, slot := range o.Items {
			due = nextDaily(due, time.Duration(o.N), zone)
			if slot != Slot(due) {
				v.broken(onceADay, "%v has %s in place of %s", o, slot, Slot(due))
				break
			}
		}
	}
	return *v
}

// nextDaily watches the clock of the zone, so that it shares no reasoning with the product.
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

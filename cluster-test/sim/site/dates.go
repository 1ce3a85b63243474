//go:build linux && amd64

package site

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"time"
	_ "time/tzdata" // a run does not see the zone files of the host

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/sim/kernel"
	"github.com/quorate/quorate/cluster-test/sim/plan"
	"github.com/quorate/quorate/recipes/schedule"
)

const firstYear, lastYear = 2027, 2045

// zones change their clocks in different ways: never, in either half of the year, at midnight, by half an hour, and by
// the moon.
var zones = []string{"UTC", "Asia/Kathmandu", "Europe/Berlin", "America/New_York", "America/Santiago", "Australia/Lord_Howe", "Pacific/Chatham", "Africa/Casablanca"}

// drawDate lets the plan begin at any date. Most plans then cross a moment at which calendars go wrong.
func drawDate(p *plan.Plan) {
	r := rand.New(rand.NewPCG(p.Seed, 3))
	p.Zone = pick(r, zones...)
	year := firstYear + r.IntN(lastYear-firstYear+1)
	leapYear := max(year, 2028) / 4 * 4
	day := func(year int, month time.Month, day int) time.Time {
		return time.Date(year, month, day, 0, 0, 0, 0, time.UTC)
	}
	anyTime := day(year, 1, 1).Add(time.Duration(r.Int64N(int64(365 * 24 * time.Hour))))
	change := nextChange(day(year, time.Month(1+r.IntN(6)), 1), p.Zone)
	moment := pick(r, anyTime, anyTime, change, change, day(year, 1, 1), day(leapYear, 2, 29), day(leapYear, 12, 31), time.Unix(math.MaxInt32, 0))
	p.Date = moment.Add(-time.Duration(r.Int64N(int64(faultTime)))).UTC().Truncate(time.Second)
}

// nextChange returns when the clocks of the zone are changed next, or from if they never are.
func nextChange(from time.Time, name string) time.Time {
	zone, err := time.LoadLocation(name)
	if err != nil {
		return from
	}
	if _, end := from.In(zone).ZoneBounds(); !end.IsZero() {
		return end
	}
	return from
}

// askCalendar records when daily jobs are due in the days around the plan's date, for each half hour of the day.
func (s *site) askCalendar() {
	zone := cmp.Or(s.plan.Zone, "UTC")
	for minute := 0; minute < 24*60; minute += 30 {
		due := kernel.Epoch.Add(-30 * time.Hour)
		o := history.Op{Kind: judge.Daily, Name: zone, N: int64(minute) * int64(time.Minute), Item: judge.Slot(due), Result: history.OK}
		when, err := schedule.Cron(fmt.Sprintf("TZ=%s %d %d * * *", zone, minute%60, minute/60))
		if err != nil {
			o.Result, o.Error = history.No, err.Error()
		}
		for err == nil && len(o.Items) < 3 {
			due = when.Next(due)
			o.Items = append(o.Items, judge.Slot(due))
		}
		s.rec.Note(o)
	}
}

// Zone returns the zone of the plan's machines.
func Zone(p plan.Plan) (*time.Location, error) {
	zone, err := time.LoadLocation(p.Zone)
	if err != nil {
		return nil, fmt.Errorf("there is no zone %q; write a name such as Europe/Berlin", p.Zone)
	}
	return zone, nil
}

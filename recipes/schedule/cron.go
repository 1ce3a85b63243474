package schedule

import (
	"errors"
	"fmt"
	"math/bits"
	"strings"
	"time"
)

// Cron parses a cron expression: five fields for the minute, the hour, the day of the month, the month and
// the day of the week, or @yearly, @monthly, @weekly, @daily or @hourly. Times are in UTC. With a
// zone before it, as in "TZ=Europe/Berlin 30 2 * * *", they are in that zone.
//
// Days work as in Debian's cron. If both fields for days are restricted, either is enough. A field
// that begins with * is not restricted, so "*/2" for the day and "1" for the weekday mean the
// Mondays with an odd date.
//
// Daylight saving transitions also work as in Debian's cron. A job at fixed hours and minutes runs once in such a
// night: at the first occurrence of a repeated hour, or right after a skipped one. If the field for hours or minutes
// begins with *, the job runs whenever the wall clock matches.
func Cron(line string) (When, error) {
	line = strings.Trim(strings.Join(strings.Fields(plainText.Replace(line)), " "), "'\"` ")
	zone := time.UTC
	for _, name := range []string{"CRON_TZ=", "TZ="} {
		if rest, ok := strings.CutPrefix(line, name); ok {
			var err error
			name, rest, _ := strings.Cut(rest, " ")
			if zone, err = loadZone(strings.Trim(name, "'\"")); err != nil {
				return nil, err
			}
			line = strings.TrimSpace(rest)
			break
		}
	}
	if strings.HasPrefix(line, "@") {
		short, ok := shorthands[strings.ToLower(line)]
		if !ok {
			return nil, fmt.Errorf("there is no %s; write @yearly, @monthly, @weekly, @daily, @hourly or five fields", line)
		}
		line = short
	}
	texts := strings.Fields(line)
	if len(texts) != len(fields) {
		why := "the minute, the hour, the day of the month, the month and the day of the week, as in 0 3 * * *"
		if strings.Contains(strings.ToUpper(line), "TZ=") {
			why += "; a zone comes first, as in TZ=Europe/Berlin 0 3 * * *"
		} else if len(texts) == 6 {
			why += "; omit seconds and years"
		}
		return nil, fmt.Errorf("it has %d fields, and a cron expression has 5: %s", len(texts), why)
	}
	var sets [5]uint64
	for i, f := range fields {
		var err error
		if sets[i], err = f.parse(texts[i]); err != nil {
			return nil, fmt.Errorf("the field for the %s is %q: %w", f.name, texts[i], err)
		}
	}
	isWildcard := func(i int) bool { return texts[i][0] == '*' || texts[i][0] == '?' }
	c := cron{
		zone: zone, minutes: sets[0], hours: sets[1], days: sets[2], months: sets[3], weekdays: sets[4]&0x7f | sets[4]>>7,
		eitherDay: !isWildcard(2) && !isWildcard(4), wildcardTime: isWildcard(0) || isWildcard(1),
	}
	if c.Next(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)).IsZero() {
		return nil, errors.New("there is no such day in any year; check the fields for the day and the month")
	}
	return c, nil
}

// plainText undoes the typographic changes of web pages and word processors.
var plainText = strings.NewReplacer("\u00a0", " ", "\u200b", "", "\ufeff", "", "–", "-", "−", "-", "‑", "-", "∗", "*", "’", "'", "‘", "'", "“", `"`, "”", `"`)

var shorthands = map[string]string{
	"@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *", "@monthly": "0 0 1 * *", "@weekly": "0 0 * * 0",
	"@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@hourly": "0 * * * *",
}

func loadZone(name string) (*time.Location, error) {
	if strings.EqualFold(name, "local") {
		return nil, errors.New("the zone Local may differ between machines; write its name, such as Europe/Berlin")
	}
	zone, err := time.LoadLocation(name)
	if err != nil {
		return nil, fmt.Errorf("the zone %q is unknown on this machine (%w); write a name such as Europe/Berlin; "+
			"a Go program needs the machine's zone files, or must import time/tzdata", name, err)
	}
	return zone, nil
}

// A field is one of the five parts of a cron expression.
type field struct {
	name  string
	low   int
	high  int
	names []string // of the numbers from low on
	wraps bool     // a range may wrap around, as in FRI-MON
}

var fields = [5]field{
	{name: "minute", high: 59, wraps: true},
	{name: "hour", high: 23, wraps: true},
	{name: "day of the month", low: 1, high: 31},
	{name: "month", low: 1, high: 12, wraps: true, names: []string{
		"january", "february", "march", "april", "may", "june", "july", "august", "september", "october", "november",
		"december",
	}},
	{name: "day of the week", high: 7, wraps: true, names: []string{"sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"}},
}

// parse returns the numbers that text selects, as a bit set.
func (f field) parse(text string) (set uint64, err error) {
	for part := range strings.SplitSeq(text, ",") {
		span, every, stepped := strings.Cut(part, "/")
		from, to, ranged := strings.Cut(span, "-")
		low := f.low
		high := f.high
		step := 1
		if f.names != nil && f.high == 7 {
			high = 6 // 7 is Sunday again
		}
		last := high
		if stepped {
			if step, err = parseNumber(every); err != nil || step == 0 {
				return 0, fmt.Errorf("after / comes a number from 1, as in */5")
			}
		}
		if span != "*" && span != "?" {
			if low, err = f.parseValue(from); err != nil {
				return 0, err
			}
			switch {
			case ranged:
				if high, err = f.parseValue(to); err != nil {
					return 0, err
				}
			case !stepped:
				high = low
			}
		}
		if low > high && !f.wraps {
			return 0, fmt.Errorf("the range %s is backwards; write the lower number first", span)
		}
		if low > high {
			high += last - f.low + 1
		}
		for n := low; n <= high; n += step {
			at := n
			if n > f.high {
				at -= last - f.low + 1
			}
			set |= 1 << at
		}
	}
	return set, nil
}

// parseValue parses a number or a name.
func (f field) parseValue(text string) (int, error) {
	if n, err := parseNumber(text); err == nil {
		if n < f.low || n > f.high {
			return 0, fmt.Errorf("%s is not between %d and %d", text, f.low, f.high)
		}
		return n, nil
	}
	for i, name := range f.names {
		if len(text) >= 3 && strings.HasPrefix(name, strings.ToLower(text)) {
			return f.low + i, nil
		}
	}
	mark := strings.Trim(strings.ToUpper(text), "0123456789()")
	for _, name := range f.names {
		mark = strings.TrimPrefix(mark, strings.ToUpper(name[:3])) // as in FRIL
	}
	for _, other := range unsupportedSyntax {
		if mark == other.mark { // a mistyped name, such as THR, only has such a letter in it
			return 0, fmt.Errorf("cron does not support %s, which means %s elsewhere; %s", other.mark, other.means, other.instead)
		}
	}
	names := ""
	if f.names != nil {
		names = ", or " + strings.ToUpper(f.names[0][:3]) + " and so on"
	}
	if text == "" {
		return 0, fmt.Errorf("a number is missing; write %d to %d%s", f.low, f.high, names)
	}
	return 0, fmt.Errorf("%q is unknown; write %d to %d%s", text, f.low, f.high, names)
}

// unsupportedSyntax lists the special characters of other schedulers.
var unsupportedSyntax = []struct{ mark, means, instead string }{
	{"#", "the first, second … such day of a month", "name the weekday alone, and have the job check the date"},
	{"L", "the last day", "write 28, which all months have, or 1 for the day after"},
	{"LW", "the last working day", "write 1-5 for the day of the week, and have the job check the date"},
	{"W", "the nearest working day", "write 1-5 for the day of the week"},
	{"H", "any number that stays the same", "choose one"},
	{"~", "any number of a range", "choose one"},
}

// parseNumber accepts only digits, without a sign.
func parseNumber(text string) (n int, err error) {
	if text == "" || len(text) > 4 || strings.Trim(text, "0123456789") != "" {
		return 0, errors.New("no number")
	}
	for _, digit := range text {
		n = n*10 + int(digit-'0')
	}
	return n, nil
}

// cron holds each field as a bit set.
type cron struct {
	zone                                   *time.Location
	minutes, hours, days, months, weekdays uint64

	eitherDay    bool // a match of the date or of the weekday is enough
	wildcardTime bool // the job follows the wall clock, even through repeated and skipped hours
}

// maxDSTShift bounds daylight saving transitions. A larger shift, as when a country moves across the date line, changes
// the date itself.
const maxDSTShift = 3 * time.Hour

// horizon is longer than the gap between any two matching days, such as two Mondays on 29 February.
const horizon = 45 * 366 * 24 * time.Hour

// Next searches the periods between zone transitions in turn. Within a period, wall time is UTC plus a fixed offset.
func (c cron) Next(t time.Time) time.Time {
	end := t.Add(horizon)
	for from := t.Add(1).In(c.zone); from.Before(end); {
		start, change := from.ZoneBounds()
		change = correctZoneEnd(from, change)
		until := change
		if change.IsZero() || change.After(end) {
			until = end
		}
		if next := c.nextInPeriod(from, until, start); !next.IsZero() {
			return next.UTC()
		}
		from = until
	}
	return time.Time{}
}

// correctZoneEnd returns the end that t.ZoneBounds has reported, so that it is after t, or zero. Where a zone's changes
// follow from a rule, Go 1.27.0 ends each year after 365 days. So on the last day of a leap year it reports an end that
// is past, though the offset holds until midnight in UTC.
func correctZoneEnd(t, end time.Time) time.Time {
	const day = 24 * time.Hour
	if !end.IsZero() && !end.After(t) {
		return t.Truncate(day).Add(day)
	}
	return end
}

// nextInPeriod returns the first match in [from, until). The zone's offset is constant from start to until.
func (c cron) nextInPeriod(from, until, start time.Time) time.Time {
	_, offset := from.Zone()
	shift := time.Duration(offset) * time.Second
	wall, end := from.UTC().Add(shift), until.UTC().Add(shift)
	if !start.IsZero() && !c.wildcardTime {
		_, offset := start.Add(-1).Zone()
		before := start.UTC().Add(time.Duration(offset) * time.Second) // the wall time at start, with the old offset
		switch ahead := start.UTC().Add(shift).Sub(before); {
		case ahead > 0 && ahead < maxDSTShift && !from.After(start):
			if !c.firstMatch(before, before.Add(ahead)).IsZero() {
				return start
			}
		case ahead < 0 && ahead >= -maxDSTShift && wall.Before(before):
			wall = before // skip the repeated interval
		}
	}
	next := c.firstMatch(wall, end)
	if next.IsZero() {
		return next
	}
	return next.Add(-shift)
}

// firstMatch returns the first matching wall time in [from, until), or the zero time.
func (c cron) firstMatch(from, until time.Time) time.Time {
	if whole := from.Truncate(time.Minute); whole.Before(from) {
		from = whole.Add(time.Minute)
	}
	year, month, day := from.Date()
	for at := time.Date(year, month, day, 0, 0, 0, 0, time.UTC); at.Before(until); at = at.AddDate(0, 0, 1) {
		if c.months&(1<<at.Month()) == 0 {
			at = time.Date(at.Year(), at.Month()+1, 0, 0, 0, 0, 0, time.UTC) // its last day
			continue
		}
		if !c.matchesDay(at) {
			continue
		}
		for hours := c.hours; hours != 0; hours &= hours - 1 {
			hour := at.Add(time.Duration(bits.TrailingZeros64(hours)) * time.Hour)
			if !hour.Add(time.Hour).After(from) {
				continue
			}
			for minutes := c.minutes; minutes != 0; minutes &= minutes - 1 {
				next := hour.Add(time.Duration(bits.TrailingZeros64(minutes)) * time.Minute)
				switch {
				case !next.Before(until):
					return time.Time{}
				case !next.Before(from):
					return next
				}
			}
		}
	}
	return time.Time{}
}

// matchesDay checks the date and the weekday, but not the month.
func (c cron) matchesDay(day time.Time) bool {
	date, weekday := c.days&(1<<day.Day()) != 0, c.weekdays&(1<<day.Weekday()) != 0
	if c.eitherDay {
		return date || weekday
	}
	return date && weekday
}

package command

import (
	"strings"
	"testing"
	"time"
)

// Each spec is listed with its first two times after Thursday, 1 January 2026, 10:07 UTC.
func TestParseSpec(t *testing.T) {
	from := time.Date(2026, 1, 1, 10, 7, 0, 0, time.UTC)
	for spec, want := range map[string][2]string{
		"15m":                          {"01-01 10:15", "01-01 10:30"},
		"@every 15m":                   {"01-01 10:15", "01-01 10:30"},
		"5 m":                          {"01-01 10:10", "01-01 10:15"},
		"1d":                           {"01-02 00:00", "01-03 00:00"},
		"'0 3 * * *'":                  {"01-02 03:00", "01-03 03:00"},
		"0 3 * * Sunday":               {"01-04 03:00", "01-11 03:00"},
		"0 3 */2 * 1":                  {"01-05 03:00", "01-19 03:00"}, // Mondays with an odd date
		"@daily":                       {"01-02 00:00", "01-03 00:00"},
		" 0 3 * * * ":                  {"01-02 03:00", "01-03 03:00"},
		"*/5 10 * * *":                 {"01-01 10:10", "01-01 10:15"},
		"0 0 15 * FRI":                 {"01-02 00:00", "01-09 00:00"}, // Fridays, and the 15th
		"0 0 9,15 * FRI":               {"01-02 00:00", "01-09 00:00"},
		"0 0 3 * FRI":                  {"01-02 00:00", "01-03 00:00"},
		"TZ=Europe/Berlin 0 3 * * *":   {"01-02 02:00", "01-03 02:00"},
		"CRON_TZ=Asia/Tokyo 0 3 * * *": {"01-01 18:00", "01-02 18:00"},
		"TZ=Europe/Berlin\t0\t3 * * *": {"01-02 02:00", "01-03 02:00"},
	} {
		when, err := parseSpec(spec)
		if err != nil {
			t.Errorf("%q: %v", spec, err)
			continue
		}
		first := when.Next(from)
		for i, at := range []time.Time{first, when.Next(first)} {
			if got := at.UTC().Format("01-02 15:04"); got != want[i] {
				t.Errorf("%q: time %d is %s, want %s", spec, i+1, got, want[i])
			}
		}
	}
	for _, spec := range []string{
		"", "0", "-1h", "1ms", "0 3 * *", "60 * * * *", "0 0 30 2 *", "TZ=UTC", "TZ=Nowhere/Town 0 3 * * *", "@every",
		"@every x", "3:00", "@reboot",
	} {
		if when, err := parseSpec(spec); err == nil {
			t.Errorf("%q was taken: next %v", spec, when.Next(from))
		}
	}
	for spec, want := range map[string]string{
		"0 3 L * *":            "cron does not support L, which means the last day elsewhere; write 28",
		"0 3 * * MON#1":        "cron does not support #",
		"0 3 15W * *":          "cron does not support W",
		"0 3 * * FRIL":         "cron does not support L",
		"H(0-7) 3 * * *":       "cron does not support H",
		"0 3 * * THR":          `"THR" is unknown; write 0 to 7, or SUN and so on`,
		"0 0 3 * * *":          "it has 6 fields, and a cron expression has 5",
		"0 3 * *":              "neither a duration, such as 15m, nor a cron expression in quotes, such as '0 3 * * *': it has 4 fields",
		"15":                   "it has no unit; write 15s",
		"3:00":                 "neither a duration",
		"60 3 * * *":           `the field for the minute is "60": 60 is not between 0 and 59`,
		"0 3 * foo *":          `"foo" is unknown; write 1 to 12, or JAN and so on`,
		"0 3 30-1 * *":         "30-1 is backwards",
		"*/0 3 * * *":          "after / comes a number from 1",
		"0 0 30 2 *":           "there is no such day",
		"TZ=Nowhere 0 3 * * *": "a name such as Europe/Berlin",
		"TZ=Local 0 3 * * *":   "may differ between machines",
		"@reboot":              "there is no @reboot",
		"@every":               "@every is not followed by a duration",
	} {
		if _, err := parseSpec(spec); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", spec, err, want)
		}
	}
}

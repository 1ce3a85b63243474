package text

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
	"unicode"
)

// Flags, files, the environment, HTTP parameters and schedules all use ParseDuration, so that a text means the same
// everywhere.

var (
	durationPart = regexp.MustCompile(`^([0-9]+\.?[0-9]*|\.[0-9]+)([a-zµμ]*)`)
	bareNumber   = regexp.MustCompile(`^[+-]?[0-9.]+$`)
	missingUnit  = regexp.MustCompile(`[0-9.][\s\p{Z}]+[0-9.]`)
)

// units are those of package time, and what people write for them. A day has 24 hours.
var units = map[string]time.Duration{
	"ns": time.Nanosecond, "us": time.Microsecond, "µs": time.Microsecond, "μs": time.Microsecond,
	"ms": time.Millisecond, "msec": time.Millisecond,
	"s": time.Second, "sec": time.Second, "secs": time.Second, "second": time.Second, "seconds": time.Second,
	"m": time.Minute, "min": time.Minute, "mins": time.Minute, "minute": time.Minute, "minutes": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hrs": time.Hour, "hour": time.Hour, "hours": time.Hour,
	"d": day, "day": day, "days": day, "w": 7 * day, "week": 7 * day, "weeks": 7 * day,
}

const day = 24 * time.Hour

var errTooLong = errors.New("it is longer than 106751d, the maximum duration")

// ParseDuration reads all that [time.ParseDuration] does, and also days and weeks, capital letters, whole
// words, and blanks around numbers and units: "1d 12 h", "10S", "5 minutes". Its errors say what to write.
func ParseDuration(text string) (time.Duration, error) {
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	if missingUnit.MatchString(text) {
		return 0, errors.New("a unit is missing between two numbers; write it as in 1m 30s")
	}
	rest := strings.ToLower(strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) {
			return -1
		}
		return r
	}, text))
	negative := strings.HasPrefix(rest, "-")
	rest = strings.TrimPrefix(strings.TrimPrefix(rest, "-"), "+")
	if rest == "" {
		return 0, errors.New("it is empty; write a number and a unit, such as 30s")
	}
	var sum time.Duration
	for rest != "" {
		found := durationPart.FindStringSubmatch(rest)
		if found == nil {
			return 0, fmt.Errorf("%q does not begin with a number; write it as in 90s, 1h30m or 2d", rest)
		}
		number, unit := found[1], found[2]
		size, known := units[unit]
		switch {
		case unit == "" && bareNumber.MatchString(rest):
			return 0, fmt.Errorf("it has no unit; write %ss, or %sm for minutes", number, number)
		case unit == "":
			return 0, fmt.Errorf("%q is not a unit; write it as in 90s, 1h30m or 2d", strings.TrimPrefix(rest, number))
		case !known:
			return 0, fmt.Errorf("%q is not a unit; the units are ms, s, m, h, d and w", unit)
		}
		one, times := size, int64(1) // package time reads the fraction, in a unit that it knows
		if size >= day {
			one, times = time.Hour, int64(size/time.Hour)
		}
		d, err := time.ParseDuration(number + unitNames[one])
		if err != nil || d > maxDuration/time.Duration(times) || sum > maxDuration-d*time.Duration(times) {
			return 0, errTooLong
		}
		sum += d * time.Duration(times)
		rest = rest[len(found[0]):]
	}
	if negative {
		sum = -sum
	}
	return sum, nil
}

const maxDuration = time.Duration(1<<63 - 1)

var unitNames = map[time.Duration]string{time.Nanosecond: "ns", time.Microsecond: "us", time.Millisecond: "ms", time.Second: "s",
	time.Minute: "m", time.Hour: "h"}

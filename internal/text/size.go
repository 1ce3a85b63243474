package text

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
)

var sizePattern = regexp.MustCompile(`^(\d+(?:\.\d+)?)\s*([kmgt]i?)?(b?)$`)

// ParseSize reads a size of at least one byte, such as 4096, 20GiB or 1.5 GB. 1MB is a million bytes. 1MiB, 1Mi and
// 1M are 1,048,576, as in df and systemd. A fraction needs a unit, and is rounded down to whole bytes.
func ParseSize(s string) (int64, bool) {
	m := sizePattern.FindStringSubmatch(strings.ToLower(strings.TrimSpace(s)))
	if m == nil {
		return 0, false
	}
	number, prefix, suffix := m[1], m[2], m[3]
	step, unit := int64(1024), int64(1)
	if len(prefix) == 1 && suffix != "" {
		step = 1000
	}
	for range strings.IndexAny("kmgt", prefix) + 1 {
		unit *= step
	}
	if n, err := strconv.ParseInt(number, 10, 64); err == nil { // a float would round large integers
		return n * unit, n > 0 && n <= math.MaxInt64/unit
	}
	f, _ := strconv.ParseFloat(number, 64) // +Inf if it is too large
	f *= float64(unit)
	return int64(f), prefix+suffix != "" && f >= 1 && f < math.MaxInt64
}

// ExactSize formats a size for [ParseSize], in the largest unit that needs no rounding.
func ExactSize(n int64) string {
	unit := "B"
	for _, next := range []string{"KiB", "MiB", "GiB", "TiB"} {
		if n%1024 == 0 {
			n, unit = n/1024, next
		}
	}
	return fmt.Sprint(n, unit)
}

// Size formats a size for display.
func Size(n int64) string {
	switch {
	case n >= 1<<30:
		return fmt.Sprintf("%.1f GiB", float64(n)/(1<<30))
	case n >= 10<<20:
		return fmt.Sprintf("%d MiB", n>>20)
	case n >= 10<<10:
		return fmt.Sprintf("%d KiB", n>>10)
	}
	return fmt.Sprintf("%d B", n)
}

// SizeRoundedUp formats a size in whole KiB or MiB. A limit that is set to the result is large enough.
func SizeRoundedUp(n int64) string {
	if n < 10<<20 && (n == 0 || n%(1<<20) != 0) {
		return fmt.Sprintf("%d KiB", (n+1<<10-1)>>10)
	}
	return fmt.Sprintf("%d MiB", (n-1)>>20+1)
}

// MiB formats a size in MiB, with one decimal.
func MiB(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }

package text

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"90s": 90 * time.Second, "1h30m": 90 * time.Minute, "0": 0, "-1s": -time.Second, ".5s": time.Second / 2,
		"1d": day, "1D": day, "10S": 10 * time.Second, "5 s": 5 * time.Second, " 5\u00a0m\n": 5 * time.Minute, "1 h 30 min": 90 * time.Minute,
		"2 weeks": 14 * day, "1.5d": 36 * time.Hour, "1d12h": 36 * time.Hour, "250 MS": time.Second / 4, "-1d": -day, "106751d": 106751 * day,
	} {
		if got, err := ParseDuration(text); err != nil || got != want {
			t.Errorf("%q: %v, %v, want %v", text, got, err, want)
		}
	}
	for text, want := range map[string]string{
		"":                      "write a number and a unit",
		" ":                     "it is empty",
		"30":                    "it has no unit; write 30s",
		"-5":                    "it has no unit; write 5s",
		"1h30":                  "it has no unit; write 30s",
		"1,5h":                  `",5h" is not a unit`,
		"5x":                    `"x" is not a unit; the units are`,
		"2 months":              `"months" is not a unit`,
		"PT5S":                  `does not begin with a number`,
		"abc":                   "write it as in 90s",
		"106752d":               "the maximum duration",
		"99999999999999999999s": "the maximum duration",
		"106751d106751d":        "the maximum duration",
		"--1s":                  "does not begin with a number",
		"1..5s":                 "is not a unit",
		"1 30s":                 "a unit is missing",
		"1\u00a030s":            "a unit is missing",
	} {
		if got, err := ParseDuration(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, %v, want %q", text, got, err, want)
		}
	}
}

// ParseDuration agrees with time.ParseDuration, ignores case and surrounding space, and round-trips.
func TestParseAny(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	parts := []string{"1", "30", ".5", "1.5", "99999999", "-", "+", ".", ",", " ", "s", "m", "h", "d", "w", "ms", "µs", "x", "min", "\u00a0", "\xff"}
	read := 0
	for range 200_000 {
		text := ""
		for range r.IntN(6) {
			text += parts[r.IntN(len(parts))]
		}
		want, known := time.ParseDuration(text)
		got, err := ParseDuration(text)
		if known == nil && (err != nil || got != want) {
			t.Fatalf("%q: %v, %v, want %v", text, got, err, want)
		}
		if err != nil {
			continue
		}
		read++
		if again, err := ParseDuration(strings.ToUpper(" " + text + "\t")); !strings.ContainsAny(text, "µ") && (err != nil || again != got) {
			t.Fatalf("%q: %v, but %v, %v in capitals", text, got, again, err)
		}
		if again, err := ParseDuration(got.String()); err != nil || again != got {
			t.Fatalf("%q is %v, and that %v, %v", text, got, again, err)
		}
	}
	if read < 1000 {
		t.Errorf("only %d texts were read", read)
	}
}

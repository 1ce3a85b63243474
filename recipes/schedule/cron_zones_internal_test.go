//go:build full

package schedule

import (
	"archive/zip"
	"io/fs"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
)

// goZones returns the zones of Go's own files, each once. Unlike those of most machines, these files have a rule in
// place of future changes.
func goZones(t *testing.T) (zones []*time.Location) {
	root, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		t.Fatal(err)
	}
	files, err := zip.OpenReader(filepath.Join(strings.TrimSpace(string(root)), "lib/time/zoneinfo.zip"))
	if err != nil {
		t.Skipf("this Go has no zone files: %v", err)
	}
	defer files.Close()
	seen := map[string]bool{}
	for _, f := range files.File {
		data, err := fs.ReadFile(files, f.Name)
		if err != nil {
			t.Fatal(err)
		}
		zone, err := time.LoadLocationFromTZData(f.Name, data)
		if err != nil {
			t.Fatal(err)
		}
		if !seen[string(data)] {
			zones = append(zones, zone)
		}
		seen[string(data)] = true
	}
	return zones
}

// wallMinute returns what the zone's clock shows at a minute. Both count from 1970.
func wallMinute(zone *time.Location, minute int64) int64 {
	_, offset := time.Unix(minute*60, 0).In(zone).Zone()
	return minute + int64(offset/60)
}

// bruteForceSearch returns the minutes at which a daemon would run c, if it read the clock once a minute. shown has the
// readings from the minute first on.
func bruteForceSearch(c cron, first int64, shown []int64) (due []int64) {
	matches := func(m int64) bool {
		if c.minutes&(1<<(m%60)) == 0 || c.hours&(1<<(m/60%24)) == 0 {
			return false
		}
		day := time.Unix(m*60, 0).UTC()
		return c.months&(1<<day.Month()) != 0 && c.matchesDay(day)
	}
	reached := shown[0]
	for i, now := range shown {
		runs := false
		for ; reached < now; reached++ {
			runs = runs || matches(reached+1)
		}
		if c.wildcardTime {
			runs = matches(now)
		}
		if runs && i > 0 {
			due = append(due, first+int64(i))
		}
	}
	return due
}

// compareAround compares Next with the plain search between two minutes.
func compareAround(t *testing.T, zone *time.Location, lines map[string]cron, first, last int64) {
	shown := make([]int64, last-first+1)
	for i := range shown {
		shown[i] = wallMinute(zone, first+int64(i))
	}
	from := time.Unix(first*60, 0).UTC()
	for line, c := range lines {
		c.zone = zone
		var got []int64
		for at := c.Next(from); !at.IsZero() && at.Unix() <= last*60; at = c.Next(at) {
			got = append(got, at.Unix()/60)
		}
		if want := bruteForceSearch(c, first, shown); !slices.Equal(got, want) {
			t.Fatalf("%q in %v after %v: the minutes %v, want %v", line, zone, from, got, want)
		}
	}
}

// In each zone, Next agrees with a plain search around each change of the clock and each year's end.
func TestCronInEachZone(t *testing.T) {
	testenv.Long(t)
	const day = 24 * 60
	lines := map[string]cron{}
	for _, line := range []string{"30 2 * * *", "0 0 * * *", "15,59 0-3,23 * * *", "*/45 * * * *", "0 12 31 12 *", "0 1 1 * 0"} {
		when, err := Cron(line)
		if err != nil {
			t.Fatal(err)
		}
		lines[line] = when.(cron)
	}
	years := []int{2027, 2028, 2040, 2096, 2100}
	if testenv.All() {
		years = nil
		for year := 2025; year <= 2100; year++ {
			years = append(years, year)
		}
	}
	newYear := func(year int) int64 { return time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC).Unix() / 60 }
	for _, zone := range goZones(t) {
		for _, year := range years {
			end := newYear(year + 1)
			compareAround(t, zone, lines, end-2*day, end+day)
			for at := newYear(year); at < end; at += day {
				if wallMinute(zone, at+day)-wallMinute(zone, at) != day {
					compareAround(t, zone, lines, at-day/4, at+day+day/4)
				}
			}
		}
	}
}

func TestZoneEndsAfterALeapYear(t *testing.T) {
	lastDay := time.Date(2040, 12, 31, 0, 0, 0, 0, time.UTC)
	if got := correctZoneEnd(lastDay.Add(time.Hour), lastDay); !got.Equal(lastDay.AddDate(0, 0, 1)) {
		t.Errorf("the zone ends at %v", got)
	}
}

// The search for a day that never comes passes the ends of many leap years.
func TestCronRejectsImpossibleDate(t *testing.T) {
	refused := make(chan error, 1)
	go func() {
		_, err := Cron("TZ=Europe/Berlin 0 0 30 2 *")
		refused <- err
	}()
	select {
	case err := <-refused:
		if err == nil {
			t.Error("30 February is accepted")
		}
	case <-time.After(30 * time.Second):
		t.Fatal("Cron does not return")
	}
}

package schedule_test

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes/schedule"
)

// Random cron expressions are due when Debian's cron runs them, also across DST changes.
func TestCronAsDebian(t *testing.T) {
	text, err := os.ReadFile("testdata/cron.txt")
	if err != nil {
		t.Fatal(err)
	}
	compared := 0
	for row := range strings.Lines(string(text)) {
		if strings.HasPrefix(row, "#") {
			continue
		}
		cells := strings.Split(strings.TrimSpace(row), "\t")
		zone, line, want := cells[0], cells[3], cells[4]
		when, err := schedule.Cron("TZ=" + zone + " " + line)
		if err != nil {
			if want != "refused" && !strings.HasPrefix(want, "0 ") {
				t.Errorf("%s: %v", line, err)
			}
			continue
		}
		if want == "refused" {
			continue // more is read here, such as 5/10
		}
		var start, days, n, first, last int64
		fmt.Sscan(cells[1], &start)
		fmt.Sscan(cells[2], &days)
		end, hash := start+days*24*3600, fnv.New64a()
		for at := when.Next(time.Unix(start, 0)); !at.IsZero() && at.Unix() <= end; at = when.Next(at) {
			last = at.Unix()
			if n == 0 {
				first = last
			}
			n++
			binary.Write(hash, binary.LittleEndian, last)
		}
		if got := fmt.Sprintf("%d %d %d %x", n, first, last, hash.Sum64()); got != want {
			t.Errorf("%s %s, %s days from %v: %s, want %s", zone, line, cells[2], time.Unix(start, 0).UTC(), got, want)
		}
		compared++
	}
	if compared < 900 {
		t.Errorf("only %d lines were compared", compared)
	}
}

package diagnosis

import (
	"testing"
	"time"

	"github.com/quorate/quorate/internal/majority"
)

// Each letter is a second: r rejects writes, L has also lost quorum, and D suspects so. O marks a reported overload.
func TestOutageIsNoOverload(t *testing.T) {
	for seconds, want := range map[string]string{
		"rrrrrr.r":           "....OO..",
		"rrrLLLrrrrrrrrrr.":  ".................",
		"Drrrrrrrrrr.":       "............",
		"Lrrrrrrrrrrrrrrrrr": "................OO",
	} {
		var o OverloadFilter
		got := ""
		for i, letter := range seconds {
			f := Facts{Now: time.Unix(int64(i), 0), Majority: majority.Fact{Proven: time.Unix(0, 0)}}
			f.Refusals.Busy = letter != '.'
			f.Load.Overloaded = letter != '.'
			if letter == 'L' {
				f.Majority.Lost = majority.ErrUnreachable
			}
			if letter == 'D' {
				f.Member.ID, f.LeaderKnownFor = 1, time.Hour
				f.List, f.Driver = voters(time.Second)
				f.Driver.ProbedAt = f.Now
			}
			o.Confirm(&f)
			if f.Refusals.Busy || f.Load.Overloaded {
				got += "O"
			} else {
				got += "."
			}
		}
		if got != want {
			t.Errorf("%s shows %s, want %s", seconds, got, want)
		}
	}
}

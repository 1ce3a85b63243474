package rpc

import (
	"net/http"
	"testing"
	"time"
)

func TestClockAhead(t *testing.T) {
	sent := time.Date(2030, 1, 1, 12, 0, 0, 5e8, time.UTC)
	got := sent.Add(10 * time.Minute) // a process was paused
	for theirs, want := range map[time.Time]time.Duration{
		sent:                 0,
		got:                  0,
		got.Add(time.Hour):   time.Hour - time.Second/2,
		sent.Add(-time.Hour): -time.Hour + time.Second/2,
	} {
		if ahead := clockAhead(theirs.Format(http.TimeFormat), sent, got); ahead != want {
			t.Errorf("%v is %v ahead, want %v", theirs, ahead, want)
		}
	}
	if ahead := clockAhead("", sent, got); ahead != 0 {
		t.Errorf("no date is %v ahead", ahead)
	}
}

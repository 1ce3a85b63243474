package embed

import (
	"testing"
	"time"
)

// One hiccup is no slow period, and one quick answer does not end such a period.
func TestLateness(t *testing.T) {
	var l *lateness
	now := time.Now()
	for i, step := range []struct {
		pause, took time.Duration
		slow        bool
	}{
		{0, 2 * time.Second, false},
		{time.Minute, 2 * time.Second, false},
		{time.Second, 2 * time.Second, true},
		{time.Second, time.Millisecond, true},
		{latePeriod, time.Millisecond, false},
	} {
		now = now.Add(step.pause + step.took)
		if l = l.after(step.took, now); l.slow(now) != step.slow {
			t.Errorf("after read %d, slow is %t", i, !step.slow)
		}
	}
}

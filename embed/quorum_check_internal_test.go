package embed

import (
	"testing"
	"time"

	"github.com/quorate/quorate/internal/majority"
)

// One slow read does not start a slow period, and one fast read does not end it.
func TestSlowPeriod(t *testing.T) {
	var l *slowPeriod
	now := time.Now()
	for i, step := range []struct {
		pause, took time.Duration
		slow        bool
	}{
		{0, 2 * time.Second, false},
		{time.Minute, 2 * time.Second, false},
		{time.Second, 2 * time.Second, true},
		{time.Second, time.Millisecond, true},
		{slowPeriodTimeout, time.Millisecond, false},
	} {
		now = now.Add(step.pause + step.took)
		l = l.afterRead(step.took, now)
		if l.isSlow(now) != step.slow {
			t.Errorf("after read %d, slow is %t", i, !step.slow)
		}
	}
}

// Failed elections start and extend a slow period. Successful ones do neither, however many there are.
func TestFailedElectionsCountAsSlow(t *testing.T) {
	for _, succeed := range []bool{false, true} {
		var l *slowPeriod
		var former time.Time
		vote := time.Now()
		confirmed := vote.Add(-time.Second)
		for failed := range 20 {
			l = l.afterVote(vote, former, confirmed)
			if want := !succeed && failed >= 3; l.isSlow(vote) != want {
				t.Errorf("after %d elections, which succeed: %t, slow is %t", failed, succeed, !want)
			}
			if succeed {
				confirmed = vote.Add(time.Millisecond)
			}
			former, vote = vote, vote.Add(2*time.Second)
		}
	}
}

func TestAwaitsElectedLeader(t *testing.T) {
	voted := time.Now()
	before, after := voted.Add(-time.Second), voted.Add(time.Second)
	for name, tt := range map[string]struct {
		quorum majority.State
		voted  time.Time
		want   bool
	}{
		"the elected leader has not responded": {majority.State{RequestedAt: before}, voted, true},
		"it responded, and was lost later":     {majority.State{Proven: after, RequestedAt: after}, voted, false},
		"leadership was transferred":           {majority.State{Proven: before}, voted, false},
		"the member never voted":               {majority.State{RequestedAt: before}, time.Time{}, false},
	} {
		if got := awaitsElectedLeader(tt.quorum, tt.voted); got != tt.want {
			t.Errorf("%s: got %t, want %t", name, got, tt.want)
		}
	}
}

//go:build full

package recipes

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestDeadStreakClearsAfterADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s deadStreak
		for i := range 3 {
			if s.needsAttention() {
				t.Errorf("%d dead letters need attention", i)
			}
			s.extend()
		}
		time.Sleep(24*time.Hour - time.Second)
		if !s.needsAttention() {
			t.Error("three dead letters need no attention within a day")
		}
		time.Sleep(time.Second)
		if s.needsAttention() {
			t.Error("they still need attention after a day")
		}
	})
}

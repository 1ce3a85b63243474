package inprocess

import (
	"testing"
	"testing/synctest"
	"time"
)

// A hung defragmentation must not explain slow reads forever: a watchdog has to find such a member.
func TestDefragExplainsDelayForLimitedTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r DefragGate
		end, err := r.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer end()
		if !r.MayHaveDelayed(r.Count()) {
			t.Error("a running defragmentation does not explain a delay")
		}
		time.Sleep(maxDefragDuration)
		if r.MayHaveDelayed(r.Count()) {
			t.Error("a hung defragmentation still explains a delay")
		}
	})
}

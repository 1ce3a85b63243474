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
			t.Error("a rewrite excuses nothing")
		}
		time.Sleep(maxDefragDuration)
		if r.MayHaveDelayed(r.Count()) {
			t.Error("a rewrite that does not end excuses all")
		}
	})
}

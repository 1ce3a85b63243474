package majority

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Only an unanswered request loses the quorum, and only an answer brings it back.
func TestRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Record
		var notified atomic.Int64
		r.OnChange(func() { notified.Add(1) })
		after := func(d time.Duration, what string, current bool, changes int64) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			if got := r.State().Fact().Lost == nil; got != current || notified.Load() != changes {
				t.Errorf("%s: current is %t after %d changes", what, got, notified.Load())
			}
		}
		r.Overheard(time.Now())
		after(0, "before the first answer", false, 0)
		r.Proved()
		after(time.Hour, "idle", true, 1)

		r.RecordRequest()
		after(Timeout-1, "during an election", true, 1)
		r.Proved()
		proven := time.Now()
		after(Timeout, "after the election", true, 1)

		r.RecordRequest()
		time.Sleep(Timeout / 2)
		r.RecordRequest()
		after(Timeout/2, "the first request counts", false, 2)
		r.Overheard(time.Now())
		after(time.Hour, "a heartbeat answers no request", false, 2)
		if at := r.State().Proven; !at.Equal(proven) {
			t.Errorf("proven at %v, want %v", at, proven)
		}
		r.Proved()
		after(0, "answered", true, 3)
	})
}

func TestWrote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Record
		r.Wrote()
		if r.State().Fact().Lost == nil {
			t.Error("a write gave the first proof, without a notification")
		}
		r.Proved()
		r.RecordRequest()
		time.Sleep(Timeout / 2)
		r.Wrote()
		wrote := time.Now()
		time.Sleep(Timeout)
		r.Wrote()
		if !r.State().Lost || !r.State().Proven.Equal(wrote) {
			t.Errorf("%+v, want a proof of %v that is lost", r.State(), wrote)
		}
	})
}

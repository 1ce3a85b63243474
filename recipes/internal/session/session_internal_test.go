package session

import (
	"testing"
	"testing/synctest"
	"time"
)

// A slowHolder learns of a loss only when its channel closes.
type slowHolder chan struct{}

func (h slowHolder) Lose(error) bool { <-h; return true }
func (slowHolder) Report(error)      {}

// Release and Err query the session and then their holder. So the session must not appear lost while another goroutine
// is still notifying its holders.
func TestLostOnlyWhenHoldersKnow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ttl = 10 * time.Second
		s := newSession(NewClock(func() time.Duration { return 0 }), 1, leaseState{ttl: ttl}, func() {}, func() {})
		h := make(slowHolder)
		if !s.addHolder(h) {
			t.Fatal("a new session is not live")
		}
		time.Sleep(ttl) // the session's timer starts notifying h
		lost := make(chan bool, 1)
		go func() { lost <- s.IsLost() }()
		synctest.Wait()
		if len(lost) > 0 {
			t.Error("IsLost returned before the holder knew")
		}
		close(h)
		if !<-lost {
			t.Error("the session outlived its deadline")
		}
	})
}

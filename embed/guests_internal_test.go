package embed

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A process that stood still knows it for a second after it goes on.
func TestSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := steps{began: time.Now().Add(-time.Minute), most: stoodFor}
		if !s.stood() {
			t.Error("nothing is known, and it claims that the process went on")
		}
		ctx, cancel := context.WithCancel(t.Context())
		go s.walk(ctx)
		time.Sleep(2 * time.Second)
		synctest.Wait()
		if s.stood() {
			t.Error("the process went on, and it claims that it stood still")
		}
		s.last.Add(-int64(time.Second)) // as after a pause of a second
		if !s.stood() {
			t.Error("it misses the pause at the first instruction")
		}
		time.Sleep(stoodFor/stepsIn + doubtFor/2)
		synctest.Wait()
		if !s.stood() {
			t.Error("it forgets the pause at the first step")
		}
		time.Sleep(doubtFor)
		synctest.Wait()
		if s.stood() {
			t.Error("the doubt never ends")
		}
		cancel()
		synctest.Wait()
	})
}

// However often a full member refuses connections, it takes others once there is room.
func TestGuestPlaces(t *testing.T) {
	var g guests
	if few, many := guestPlaces(1024), guestPlaces(1<<20); few != 512 || many != guestsMost {
		t.Errorf("with 1,024 files it takes %d guests, with a million %d", few, many)
	}
	g.most.Store(guestsMost)
	g.count.Store(guestsMost)
	for range 3 {
		if g.enter() {
			t.Fatal("it takes more than it can")
		}
	}
	g.count.Add(-1) // one of them ends
	if !g.enter() {
		t.Error("a place is free, and nobody gets it")
	}
}

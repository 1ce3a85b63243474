package embed

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A stall is reported for a second after the process resumes.
func TestStallDetector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := stallDetector{epoch: time.Now().Add(-time.Minute), threshold: maxStallThreshold}
		if !s.stalled() {
			t.Error("nothing is known, and it claims that the process went on")
		}
		ctx, cancel := context.WithCancel(t.Context())
		go s.run(ctx)
		time.Sleep(2 * time.Second)
		synctest.Wait()
		if s.stalled() {
			t.Error("the process went on, and it claims that it stood still")
		}
		s.lastTick.Add(-int64(time.Second)) // as after a pause of a second
		if !s.stalled() {
			t.Error("it misses the pause at the first instruction")
		}
		time.Sleep(maxStallThreshold/stallTicks + stallSuspectPeriod/2)
		synctest.Wait()
		if !s.stalled() {
			t.Error("it forgets the pause at the first step")
		}
		time.Sleep(stallSuspectPeriod)
		synctest.Wait()
		if s.stalled() {
			t.Error("the doubt never ends")
		}
		cancel()
		synctest.Wait()
	})
}

// However often a full member refuses connections, it takes others once there is room.
func TestRemoteClientLimit(t *testing.T) {
	var g remoteClients
	if few, many := remoteClientLimit(1024), remoteClientLimit(1<<20); few != 512 || many != maxRemoteClients {
		t.Errorf("with 1,024 files it takes %d guests, with a million %d", few, many)
	}
	g.limit.Store(maxRemoteClients)
	g.count.Store(maxRemoteClients)
	for range 3 {
		if g.tryAcquire() {
			t.Fatal("it takes more than it can")
		}
	}
	g.count.Add(-1) // one of them ends
	if !g.tryAcquire() {
		t.Error("a place is free, and nobody gets it")
	}
}

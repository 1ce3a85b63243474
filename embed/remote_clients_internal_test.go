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
			t.Error("no stall is suspected before the first tick")
		}
		ctx, cancel := context.WithCancel(t.Context())
		go s.run(ctx)
		time.Sleep(2 * time.Second)
		synctest.Wait()
		if s.stalled() {
			t.Error("a stall is reported although the process kept running")
		}
		s.lastTick.Add(-int64(time.Second)) // as after a pause of a second
		if !s.stalled() {
			t.Error("the pause is not detected immediately")
		}
		time.Sleep(maxStallThreshold/stallTicks + stallSuspectPeriod/2)
		synctest.Wait()
		if !s.stalled() {
			t.Error("the pause is forgotten at the next tick")
		}
		time.Sleep(stallSuspectPeriod)
		synctest.Wait()
		if s.stalled() {
			t.Error("the suspicion never expires")
		}
		cancel()
		synctest.Wait()
	})
}

// However often a full member rejects connections, it accepts new ones once it has capacity.
func TestRemoteClientLimit(t *testing.T) {
	var g remoteClients
	if few, many := remoteClientLimit(1024), remoteClientLimit(1<<20); few != 512 || many != maxRemoteClients {
		t.Errorf("the limit is %d with 1,024 descriptors, and %d with a million", few, many)
	}
	g.limit.Store(maxRemoteClients)
	g.count.Store(maxRemoteClients)
	for range 3 {
		if g.tryAcquire() {
			t.Fatal("tryAcquire exceeded the limit")
		}
	}
	g.count.Add(-1) // one client disconnects
	if !g.tryAcquire() {
		t.Error("tryAcquire failed below the limit")
	}
}

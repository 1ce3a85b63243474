//go:build unix

package reexec

import (
	"os"
	"sync"
	"time"
)

// reapInterval is how often PID 1 scans for orphans. It reaps its own children much sooner.
const reapInterval = time.Second

// ReapOrphans reaps the zombies that PID 1 of a container inherits, until stop is called. In any other process it does
// nothing.
func ReapOrphans() (stop func()) {
	if os.Getpid() != 1 {
		return func() {}
	}
	done := make(chan struct{})
	var reaper sync.WaitGroup
	reaper.Go(func() {
		t := time.NewTicker(reapInterval)
		defer t.Stop()
		for before := (map[int]bool{}); ; {
			select {
			case <-done:
				return
			case <-t.C:
				before = reapOrphans(before)
			}
		}
	})
	return func() {
		close(done)
		reaper.Wait()
	}
}

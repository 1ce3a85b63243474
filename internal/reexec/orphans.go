//go:build unix

package reexec

import (
	"os"
	"sync"
	"time"
)

// orphanGlance is how often the first process looks for orphans. The process reaps its own children
// much sooner than that.
const orphanGlance = time.Second

// ReapOrphans reaps the processes that this one inherits as the first process of a container. They
// would stay as zombies otherwise. The returned function ends that. In any other process nothing
// happens.
func ReapOrphans() (stop func()) {
	if os.Getpid() != 1 {
		return func() {}
	}
	done := make(chan struct{})
	var reaper sync.WaitGroup
	reaper.Go(func() {
		t := time.NewTicker(orphanGlance)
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

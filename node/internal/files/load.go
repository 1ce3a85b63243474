package files

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	busyWindow = 500 * time.Millisecond
	busyWrites = 5 // per busyWindow, to count as busy; even an idle cluster has a few writes
)

// A loadDetector detects whether others write to etcd. If this machine has a member, those writes wait for its disk,
// so a file transfer would slow them down.
type loadDetector struct {
	revision func() (int64, bool)
	own      atomic.Int64 // writes to the keys for files, which do not count

	mu    sync.Mutex
	since time.Time
	seen  int64 // the number of other writes at the start of the window
	until time.Time
}

func (d *loadDetector) isBusy() bool {
	if d.revision == nil {
		return false
	}
	revision, member := d.revision()
	if !member {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	now, writes := time.Now(), revision-d.own.Load()
	age := now.Sub(d.since)
	if age < 2*busyWindow && writes-d.seen > busyWrites {
		d.until, age = now.Add(busyWindow), busyWindow
	}
	if age >= busyWindow {
		d.since, d.seen = now, writes
	}
	return now.Before(d.until)
}

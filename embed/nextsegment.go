package embed

import (
	"time"

	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/internal/wait"
)

// A goroutine of etcd prepares the next segment of the log. It ends at its first error, and the member dies of
// that error when it needs the segment, perhaps days later. If the process only had no free file descriptor, the
// member does that goroutine's work from then on. A log that needs the segment meanwhile waits for it.

// descriptorPause is the time between two tries to open a file.
const descriptorPause = 250 * time.Millisecond

// supplySegments waits until etcd's supply fails, and goes on with it until the log is closed.
func (m *Member) supplySegments() {
	s := m.private.Segments
	if s == nil {
		return
	}
	for !s.Failed() {
		if !wait.Sleep(m.life, sampleEvery) {
			return
		}
	}
	failed := make(chan error, 1)
	defer close(failed)
	err := s.TakeOver(failed)
	if failure.IsNoFiles(err) {
		m.log.Warn("too many open files: the next WAL segment will be preallocated later", "member", m.cfg.Name, "error", err)
	}
	for failure.IsNoFiles(err) {
		select {
		case <-time.After(descriptorPause):
			err = s.Run(m.last.said)
		case <-s.Closed:
			return
		case <-m.last.said: // a dead member never closes its log
			return
		}
	}
	if err != nil {
		failed <- err
	}
}

package maintenance

import (
	"context"
	"time"

	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/wait"
)

// etcd's filePipeline preallocates the next WAL segment. It exits at its first error, and the member dies of that
// error when it needs the segment, perhaps days later. If the process only lacked a file descriptor or disk space, the
// member takes the preallocation over.

const openRetryInterval = 250 * time.Millisecond

// RunPreallocator waits until etcd's filePipeline fails, and then preallocates segments until the WAL is closed.
func (m *Maintainer) RunPreallocator(ctx context.Context) {
	s := m.private.Segments
	if s == nil {
		return
	}
	for !s.Failed() {
		if !wait.Sleep(ctx, pollInterval) {
			return
		}
	}
	failed := make(chan error) // the WAL receives from it only when it needs the segment
	defer close(failed)
	err := s.TakeOver(failed)
	if failure.IsOutOfFiles(err) || disk.IsFull(err) {
		m.log.Warn("the next WAL segment cannot be allocated yet; retrying", "member", m.name, "err", err)
	}
	for err != nil {
		report := failed
		var retry <-chan time.Time
		switch {
		case failure.IsOutOfFiles(err):
			report = nil // descriptors return soon, so the WAL waits
			retry = time.After(openRetryInterval)
		case disk.IsFull(err): // a disk may stay full, so a WAL that needs the segment fails instead of hanging
			s.RemovePartial()
			retry = time.After(pollInterval)
		}
		select {
		case <-retry:
			if !disk.IsFull(err) || s.Fits() {
				err = s.Run(m.dead)
			}
		case report <- err:
			return
		case <-s.Closed:
			return
		case <-m.dead: // a dead member never closes its WAL
			return
		}
	}
}

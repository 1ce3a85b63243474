package embed

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"

	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/internal/wait"
)

// A goroutine of etcd prepares the next segment of the log. It ends at its first error, and the member dies of
// that error when it needs the segment, perhaps days later. If the process only had no free file descriptor, the
// member does that goroutine's work from then on. A log that needs the segment meanwhile waits for it.

// A segmentSupply has the fields of etcd's filePipeline.
type segmentSupply struct {
	mu     *sync.Mutex // the log holds it while it uses the channels
	files  chan *fileutil.LockedFile
	failed *chan error // has room for one error; it is closed when the supply has ended
	closed chan struct{}
	dir    string
	size   int64
	count  *int // of the files so far
}

// descriptorPause is the time between two tries to open a file.
const descriptorPause = 250 * time.Millisecond

// supplySegments waits until etcd's supply fails, and goes on with it until the log is closed.
func (m *Member) supplySegments() {
	s := m.private.segments
	if s == nil {
		return
	}
	for len(*s.failed) == 0 { // to receive would take the error away from the log
		if !wait.Sleep(m.life, sampleEvery) {
			return
		}
	}
	failed := make(chan error, 1)
	defer close(failed)
	s.mu.Lock()
	err := <-*s.failed // nil if the log has taken it, and has ended
	*s.failed = failed
	s.mu.Unlock()
	if failure.IsNoFiles(err) {
		m.log.Warn("the next file of the log is prepared as soon as the process may open a file", "member", m.cfg.Name, "error", err)
	}
	for failure.IsNoFiles(err) {
		select {
		case <-time.After(descriptorPause):
			err = s.run(m.last.said)
		case <-s.closed:
			return
		case <-m.last.said: // a dead member never closes its log
			return
		}
	}
	if err != nil {
		failed <- err
	}
}

// run prepares one segment after the other, as etcd does. It returns nil when the log is closed or dead.
func (s *segmentSupply) run(dead <-chan struct{}) error {
	for ; ; *s.count++ {
		// The name alternates, since the log may not have renamed the last file yet.
		f, err := fileutil.LockFile(filepath.Join(s.dir, fmt.Sprintf("%d.tmp", *s.count%2)), os.O_WRONLY|os.O_CREATE, fileutil.PrivateFileMode)
		if err != nil {
			return err
		}
		if err := fileutil.Preallocate(f.File, s.size, true); err != nil {
			f.Close()
			return err
		}
		select {
		case s.files <- f:
			continue
		case <-s.closed:
		case <-dead:
		}
		os.Remove(f.Name())
		f.Close()
		return nil
	}
}

package etcdpatch

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"

	"github.com/quorate/quorate/internal/disk"
)

// A FilePipeline exposes the fields of etcd's filePipeline, which preallocates WAL segments.
type FilePipeline struct {
	mu     *sync.Mutex // the WAL holds it while it uses the channels
	Files  chan *fileutil.LockedFile
	failed *chan error // etcd's channel buffers one error, and is closed when its goroutine exits
	Closed chan struct{}
	dir    string
	size   int64
	count  *int // of the files so far
}

// Failed reports whether etcd's goroutine has exited with an error. It does not consume the error.
func (p *FilePipeline) Failed() bool { return len(*p.failed) > 0 }

// TakeOver makes the WAL receive its errors from failed. It returns the error of etcd's goroutine, or nil if the WAL
// has already received it and failed.
func (p *FilePipeline) TakeOver(failed chan error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	err := <-*p.failed
	*p.failed = failed
	return err
}

// nextPath returns the file to prepare. The name alternates, since the WAL may not have renamed the last file yet.
func (p *FilePipeline) nextPath() string {
	return filepath.Join(p.dir, fmt.Sprintf("%d.tmp", *p.count%2))
}

// RemovePartial removes the file of a failed allocation. On ext4 that file holds all the space that was free.
func (p *FilePipeline) RemovePartial() { os.Remove(p.nextPath()) }

// Fits reports whether the disk may have space for a segment. An allocation that fails would briefly fill the disk.
func (p *FilePipeline) Fits() bool {
	free, err := disk.FreeSpace(p.dir)
	return err != nil || free.Bytes > p.size
}

// Run preallocates one segment after another, as etcd does. It returns nil once the WAL or dead is closed.
func (p *FilePipeline) Run(dead <-chan struct{}) error {
	for ; ; *p.count++ {
		f, err := fileutil.LockFile(p.nextPath(), os.O_WRONLY|os.O_CREATE, fileutil.PrivateFileMode)
		if err != nil {
			return err
		}
		if err := fileutil.Preallocate(f.File, p.size, true); err != nil {
			f.Close()
			return err
		}
		select {
		case p.Files <- f:
			continue
		case <-p.Closed:
		case <-dead:
		}
		os.Remove(f.Name())
		f.Close()
		return nil
	}
}

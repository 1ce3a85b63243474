package nodetest

import (
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/dirlock"
)

func init() { embed.SmallSegments() }

// shortDir makes a temporary directory for sockets, whose paths have 107 bytes at most.
// If a build system has set a long TMPDIR, it uses /tmp instead.
func shortDir() (string, error) {
	where := os.TempDir()
	if len(where) > 70 {
		where = "/tmp"
	}
	return os.MkdirTemp(where, "q")
}

// memory is a file system in memory, on Linux. A server in virtual time makes
// some twenty files and directories, and that is most of what a seed costs on a
// disk.
const memory = "/dev/shm"

const virtualPrefix = "quorate-virtual-"

var tidy = sync.OnceFunc(func() { sweep(memory) })

// virtualDir makes a directory for a server in virtual time. It is in memory,
// unless TMPDIR is set or the system has no such file system.
func virtualDir() (dir string, remove func(), err error) {
	if os.Getenv("TMPDIR") == "" {
		tidy()
		if dir, err := os.MkdirTemp(memory, virtualPrefix); err == nil {
			lock, _ := dirlock.Lock(dir) // without the lock, sweep still leaves it alone for an hour
			return dir, func() { os.RemoveAll(dir); lock.Unlock() }, nil
		}
	}
	dir, err = os.MkdirTemp("", "q")
	return dir, func() { os.RemoveAll(dir) }, err
}

// sweep removes the directories that test runs left in memory after a panic, a timeout
// or Ctrl-C. They would otherwise stay until a reboot. A directory that is in use is
// locked a moment after it was made.
func sweep(where string) {
	dirs, _ := filepath.Glob(filepath.Join(where, virtualPrefix+"*"))
	for _, dir := range dirs {
		if info, err := os.Stat(dir); err != nil || time.Since(info.ModTime()) < time.Hour {
			continue
		}
		if lock, err := dirlock.Lock(dir); err == nil {
			os.RemoveAll(dir)
			lock.Unlock()
		}
	}
}

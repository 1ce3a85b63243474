package memberdir

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
)

const (
	lockStep  = 10 * time.Millisecond
	lockSteps = 500
)

// AwaitLog waits until no file of the log is locked, for five seconds at most. After that the
// error wraps embed.ErrDirInUse.
//
// A log that this process has closed can stay locked for a moment: a program that the process is
// starting has copies of all open files until it is loaded. etcd does not wait for such a lock. It
// dies, as if its data were damaged.
func (at Dir) AwaitLog() error {
	if err := awaitLog(at.WAL()); err != nil {
		return unreadable("the WAL in", at.WAL(), err)
	}
	return nil
}

// awaitLog returns an *fs.PathError for a file that stays locked.
func awaitLog(dir string) error {
	files, _ := os.ReadDir(dir) // the caller reports a log that cannot be read
	steps := 0
	for _, f := range files {
		path := filepath.Join(dir, f.Name())
		for ; strings.HasSuffix(path, ".wal") && isLocked(path); time.Sleep(lockStep) {
			steps++
			if steps > lockSteps {
				return &fs.PathError{Op: "lock", Path: path, Err: fileutil.ErrLocked}
			}
		}
	}
	return nil
}

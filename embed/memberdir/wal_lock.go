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
	lockPollInterval = 10 * time.Millisecond
	maxLockPolls     = 500
)

// AwaitLog waits until no file of the WAL is locked, for five seconds at most. After that the error wraps
// embed.ErrDirInUse.
//
// A WAL that this process has closed can stay locked for a moment: a forked child holds all open descriptors until it
// calls exec. etcd does not wait for such a lock. It dies, as if its data were corrupt.
func (d Dir) AwaitLog() error {
	if err := awaitWALUnlocked(d.WAL()); err != nil {
		return readError("the WAL in", d.WAL(), err)
	}
	return nil
}

// awaitWALUnlocked returns an *fs.PathError for a file that stays locked.
func awaitWALUnlocked(dir string) error {
	files, _ := os.ReadDir(dir) // the caller reports a WAL that cannot be read
	polls := 0
	for _, f := range files {
		path := filepath.Join(dir, f.Name())
		for ; strings.HasSuffix(path, ".wal") && isLocked(path); time.Sleep(lockPollInterval) {
			polls++
			if polls > maxLockPolls {
				return &fs.PathError{Op: "lock", Path: path, Err: fileutil.ErrLocked}
			}
		}
	}
	return nil
}

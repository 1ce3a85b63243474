package memberdir

import (
	"os"

	"golang.org/x/sys/unix"
)

// isLocked reports whether etcd's lock is on the file. It only asks: a lock taken as a probe could
// be copied into a new program too.
func isLocked(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}

package memberdir

import (
	"os"

	"golang.org/x/sys/unix"
)

// isLocked reports whether etcd's lock is on the file. It only queries: a forked child could inherit a probing lock
// too.
func isLocked(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}

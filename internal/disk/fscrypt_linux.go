package disk

import (
	"path/filepath"

	"golang.org/x/sys/unix"
)

// LockedAbove returns the directory at or above path whose key fscrypt does not have yet, or "". Such a directory shows
// only encrypted names, so its files seem to be missing.
func LockedAbove(path string) string {
	var st unix.Statx_t
	dir := path
	for unix.Statx(unix.AT_FDCWD, dir, 0, 0, &st) == unix.ENOENT && dir != filepath.Dir(dir) {
		dir = filepath.Dir(dir)
	}
	if st.Attributes&unix.STATX_ATTR_ENCRYPTED == 0 {
		return ""
	}
	fd, err := unix.Open(dir, unix.O_TMPFILE|unix.O_WRONLY|unix.O_CLOEXEC, 0o600)
	if err == nil {
		unix.Close(fd)
	}
	// The kernel checks permissions first. If they forbid creating path, only an unlock can bring it.
	if err == unix.ENOKEY || dir != path && (err == unix.EACCES || err == unix.EROFS) {
		return dir
	}
	return ""
}

package memberdir

import (
	"os"

	"golang.org/x/sys/unix"
)

// dropPageCache drops the first n bytes of a file from the page cache, or all if n is 0, so that the
// next reader reads from the disk. Pages that are still to be written stay.
func dropPageCache(f *os.File, n int64) error {
	return unix.Fadvise(int(f.Fd()), 0, n, unix.FADV_DONTNEED)
}

// syncRange makes the kernel write n bytes of the file to the disk, and waits until they are written. This is not an
// fsync: the file can still be lost. If the file system does not support this, a later sync does the work. A disk error
// must be returned here, because the kernel reports it only once.
func syncRange(f *os.File, from, n int64) error {
	err := unix.SyncFileRange(int(f.Fd()), from, n,
		unix.SYNC_FILE_RANGE_WAIT_BEFORE|unix.SYNC_FILE_RANGE_WRITE|unix.SYNC_FILE_RANGE_WAIT_AFTER)
	switch err {
	case unix.EIO, unix.ENOSPC, unix.EDQUOT:
		return os.NewSyscallError("sync_file_range", err)
	}
	return nil
}

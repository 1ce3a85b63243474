package store

import (
	"io/fs"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// writeOut starts to write a range of f to disk. If wait is set, it waits until that is done.
func writeOut(f *os.File, off int64, n int, wait bool) error {
	flags := unix.SYNC_FILE_RANGE_WRITE
	if wait {
		flags |= unix.SYNC_FILE_RANGE_WAIT_BEFORE | unix.SYNC_FILE_RANGE_WAIT_AFTER
	}
	switch err := unix.SyncFileRange(int(f.Fd()), off, int64(n), flags); err {
	case unix.ENOSYS, unix.EPERM, unix.EINVAL, unix.EOPNOTSUPP, unix.ESPIPE, unix.EINTR: // the call did nothing, so the final sync reports errors
		return nil
	default:
		return err
	}
}

// syncDisk syncs the file system of d, and reports errors of writes since d was opened.
func syncDisk(d *os.File) (done bool, err error) { return true, unix.Syncfs(int(d.Fd())) }

func changeTime(fi fs.FileInfo) time.Time { return time.Unix(fi.Sys().(*syscall.Stat_t).Ctim.Unix()) }

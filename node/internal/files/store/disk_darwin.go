package store

import (
	"io/fs"
	"os"
	"syscall"
	"time"
)

func writeOut(*os.File, int64, int, bool) error { return nil }

func syncDisk(*os.File) (done bool, err error) { return false, nil }

func changeTime(fi fs.FileInfo) time.Time {
	return time.Unix(fi.Sys().(*syscall.Stat_t).Ctimespec.Unix())
}

//go:build !linux && !darwin

package store

import (
	"io/fs"
	"os"
	"time"
)

func writeOut(*os.File, int64, int, bool) error { return nil }

func syncDisk(*os.File) (done bool, err error) { return false, nil }

// changeTime is not known here, so every Put reads all files.
func changeTime(fs.FileInfo) time.Time { return time.Time{} }

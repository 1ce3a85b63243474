//go:build !linux

package memberdir

import "os"

func forgetCached(*os.File, int64) error { return nil }

func writeOut(*os.File, int64, int64) error { return nil }

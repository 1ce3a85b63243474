//go:build !linux

package memberdir

import "os"

func dropPageCache(*os.File, int64) error { return nil }

func syncRange(*os.File, int64, int64) error { return nil }

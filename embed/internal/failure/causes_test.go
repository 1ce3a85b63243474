package failure

import (
	"errors"
	"io/fs"
	"syscall"
	"testing"
)

func TestEnvironmentErrorIsNotCorruption(t *testing.T) {
	for errno, want := range map[syscall.Errno]error{
		syscall.ENOSPC: ErrNoSpace, syscall.EDQUOT: ErrNoSpace, syscall.EMFILE: ErrConfig, syscall.ENFILE: ErrConfig, syscall.ENOMEM: ErrConfig,
		syscall.EACCES: ErrDir, syscall.EPERM: ErrDir, syscall.EROFS: ErrDir, syscall.EIO: ErrDamaged,
	} {
		cause := &fs.PathError{Op: "write", Path: "/data/wal/0.tmp", Err: errno}
		for _, err := range []error{Corrupt("the log cannot be read", cause), Corrupt("etcd panicked: "+cause.Error(), nil)} {
			if !errors.Is(err, want) || errors.Is(err, ErrDamaged) != (want == ErrDamaged) {
				t.Errorf("%v: %v", errno, err)
			}
		}
	}
}

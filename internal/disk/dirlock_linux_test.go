package disk_test

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/internal/disk"
)

// Between fork and exec, a child holds duplicates of all open descriptors.
func TestUnlockWithInheritedDescriptors(t *testing.T) {
	dir := t.TempDir()
	l, err := disk.LockDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	fds, err := filepath.Glob("/proc/self/fd/*")
	if err != nil {
		t.Fatal(err)
	}
	copies := 0
	for _, fd := range fds {
		if to, err := os.Readlink(fd); err == nil && to == filepath.Join(dir, "lock") {
			n, _ := strconv.Atoi(filepath.Base(fd))
			own, err := unix.FcntlInt(uintptr(n), unix.F_DUPFD_CLOEXEC, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer unix.Close(own)
			copies++
		}
	}
	if copies == 0 {
		t.Fatal("no file is locked")
	}
	if err := l.Unlock(); err != nil {
		t.Fatal(err)
	}
	again, err := disk.LockDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	again.Unlock()
}

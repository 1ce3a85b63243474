//go:build unix

package disk

import (
	"testing"

	"golang.org/x/sys/unix"
)

// Between fork and exec, a child has a duplicate of each descriptor.
func TestUnlockDespiteDuplicateDescriptor(t *testing.T) {
	dir := t.TempDir()
	l, err := LockDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	duplicate, err := unix.Dup(int(l.dir.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(duplicate)
	if err := l.Unlock(); err != nil {
		t.Fatal(err)
	}
	if DirLocked(dir) {
		t.Error("the directory is still locked")
	}
}

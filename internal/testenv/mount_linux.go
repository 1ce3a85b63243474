package testenv

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// This file gives a test disks of its own: small, without inodes, read-only.

const mountsEnv = "QUORATE_TEST_MOUNTS"

// InOwnMounts reports whether the test may mount disks. If not, InOwnMounts has already run the test again as
// root of a namespace, and the caller must return.
func InOwnMounts(t *testing.T) bool {
	t.Helper()
	if os.Getenv(mountsEnv) != "" {
		return true
	}
	c := exec.Command("unshare", "--user", "--map-root-user", "--mount", os.Args[0], "-test.run", "^"+t.Name()+"$", "-test.v")
	c.Env = append(os.Environ(), mountsEnv+"=1")
	out, err := c.CombinedOutput()
	if strings.Contains(string(out), "unshare") || errors.Is(err, exec.ErrNotFound) || strings.Contains(string(out), "--- SKIP") {
		t.Skipf("no mount of its own here: %v\n%s", err, out)
	}
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return false
}

// Mount mounts a disk in memory at dir until the test ends, with the options of tmpfs(5).
func Mount(t *testing.T, dir, options string) {
	t.Helper()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount("none", dir, "tmpfs", 0, options); err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { syscall.Unmount(dir, 0) })
}

// Overlay mounts an overlay on dir until the test ends. What dir has now becomes the lower layer.
func Overlay(t *testing.T, dir string) {
	t.Helper()
	options := "userxattr,lowerdir=" + dir + ",upperdir=" + t.TempDir() + ",workdir=" + t.TempDir()
	if err := syscall.Mount("overlay", dir, "overlay", 0, options); err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { syscall.Unmount(dir, syscall.MNT_DETACH) })
}

//go:build unix

package disk

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func uid(t *testing.T, path string) uint32 {
	t.Helper()
	fi, err := os.Lstat(path)
	if err != nil {
		t.Fatal(err)
	}
	return fi.Sys().(*syscall.Stat_t).Uid
}

// Files that root creates inherit the directory's owner. Symbolic links are not followed.
func TestInheritOwner(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("it takes root to be two users")
	}
	dir, outside := t.TempDir(), filepath.Join(t.TempDir(), "outside")
	for _, err := range []error{os.Chown(dir, 65534, 65534), os.WriteFile(outside, nil, 0o600), WriteOwned(filepath.Join(dir, "own"), nil, 0o600),
		WriteFile(filepath.Join(dir, "plain"), nil, 0o600), os.MkdirAll(filepath.Join(dir, "tree", "in"), 0o700),
		os.Symlink(outside, filepath.Join(dir, "tree", "link"))} {
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := InheritOwnerAll(dir, "tree"); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]uint32{
		filepath.Join(dir, "own"): 65534, filepath.Join(dir, "plain"): 0, filepath.Join(dir, "tree", "in"): 65534,
		filepath.Join(dir, "tree", "link"): 65534, outside: 0,
	} {
		if got := uid(t, path); got != want {
			t.Errorf("%s belongs to %d, want %d", path, got, want)
		}
	}
}

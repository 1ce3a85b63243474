package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// A start removes the copy that a killed defragmentation has left, but not that of a node which still runs.
func TestLockRemovesDefragCopy(t *testing.T) {
	t.Parallel()
	d := Dir{Path: t.TempDir()}
	lock, err := d.Lock()
	if err != nil {
		t.Fatal(err)
	}
	left := filepath.Join(d.Member(), "member", "snap", "db.tmp.123456")
	if err := errors.Join(os.MkdirAll(filepath.Dir(left), 0o700), os.WriteFile(left, []byte("half a database"), 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := d.Lock(); !errors.Is(err, ErrInUse) {
		t.Fatalf("a second node: %v", err)
	}
	if _, err := os.Stat(left); err != nil {
		t.Errorf("while the first node runs: %v", err)
	}
	lock.Unlock()
	if lock, err = d.Lock(); err != nil {
		t.Fatal(err)
	}
	defer lock.Unlock()
	if _, err := os.Stat(left); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("after a restart: %v", err)
	}
}

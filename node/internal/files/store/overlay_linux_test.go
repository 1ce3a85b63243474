package store

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/quorate/quorate/internal/testenv"
)

func TestVersionInLowerLayerIsRemoved(t *testing.T) {
	if !testenv.InOwnMounts(t) {
		return
	}
	root := t.TempDir()
	version := filepath.Join(root, "version")
	if err := errors.Join(os.MkdirAll(filepath.Join(version, "dir"), 0o755), os.WriteFile(version+listSuffix, nil, 0o444)); err != nil {
		t.Fatal(err)
	}
	testenv.Overlay(t, root)
	removed := renameIfUnlocked(version, filepath.Join(root, "trash"))
	if left, err := os.ReadDir(root); !removed || err != nil || len(left) > 0 {
		t.Errorf("removed is %v, and %v is left (%v)", removed, left, err)
	}
}

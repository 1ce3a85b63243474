package disk_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/quorate/quorate/internal/disk"
)

// A rotation may change a link to the directory while a file is written.
func TestOutputStaysInItsDirectory(t *testing.T) {
	root := t.TempDir()
	today, monday := filepath.Join(root, "today"), filepath.Join(root, "monday")
	if err := errors.Join(os.Mkdir(monday, 0o700), os.Symlink(monday, today)); err != nil {
		t.Skip(err)
	}
	err := disk.Output{Path: filepath.Join(today, "backup"), Mode: 0o600}.Write(func(*os.File) error {
		return errors.Join(os.Remove(today), os.Symlink(t.TempDir(), today))
	})
	if files, _ := os.ReadDir(monday); err != nil || len(files) != 1 || files[0].Name() != "backup" {
		t.Errorf("got %v and %v", files, err)
	}
}

package command

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/quorate/quorate/internal/durable"
)

// write writes the value to the file, atomically if possible.
func (a applier) write(content string) error {
	if a.file == "" {
		return nil
	}
	if old, err := os.ReadFile(a.file); err == nil && string(old) == content {
		return nil // programs that watch the file should see only real changes
	}
	err := a.replace(content)
	// A bind-mounted file cannot be replaced, and its directory is often read-only.
	if !errors.Is(err, syscall.EBUSY) && !errors.Is(err, syscall.EROFS) && !errors.Is(err, fs.ErrPermission) {
		return err
	}
	if inPlace := overwrite(a.file, content); inPlace != nil {
		return errors.Join(err, inPlace)
	}
	a.c.note("%s is written in place, since it cannot be replaced (%v): a program that reads it at that moment may see half of a change", plain(a.file), err)
	return nil
}

// replace atomically replaces the file with a new one, which gets the old file's mode and owner.
func (a applier) replace(content string) error {
	mode, next := fs.FileMode(0o644), filepath.Join(filepath.Dir(a.file), "."+filepath.Base(a.file)+".next")
	was, err := os.Stat(a.file)
	if err == nil {
		mode = was.Mode().Perm()
	}
	defer os.Remove(next) // a no-op after the rename
	if err := durable.WriteFile(next, []byte(content), mode); err != nil {
		return err
	}
	if was != nil {
		if of, ok := was.Sys().(*syscall.Stat_t); ok {
			if err := os.Chown(next, int(of.Uid), int(of.Gid)); err != nil {
				return fmt.Errorf("%s would have another owner: %w", a.file, err)
			}
		}
	}
	if err := os.Rename(next, a.file); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(a.file))
}

// overwrite writes content into an existing file, and truncates the file only afterwards. So a
// reader never sees an empty file in between. If the write is interrupted, the next call of write
// finds the wrong content and writes again.
func overwrite(file, content string) error {
	f, err := os.OpenFile(file, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt([]byte(content), 0)
	if err == nil {
		err = f.Truncate(int64(len(content)))
	}
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

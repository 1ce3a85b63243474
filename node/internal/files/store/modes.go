package store

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/quorate/quorate/internal/filekeys"
)

// Whoever may list the directory of a store may read all its files. If others may only pass through it,
// the directories of the names keep them out.

// LetPass lets everybody pass through the directory of a store, to a directory of their own in it.
func LetPass(dir string) error {
	top, err := os.Stat(dir)
	if err != nil {
		return err
	}
	names, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, d := range names {
		if d.IsDir() && filekeys.ValidName(d.Name()) && top.Mode()&0o004 == 0 {
			if err := closeToOthers(filepath.Join(dir, d.Name()), top); err != nil {
				return err
			}
		}
	}
	return os.Chmod(dir, top.Mode()|0o001)
}

// closeToOthers gives the directory of a name to the group of the store, as far as that may read the store.
func closeToOthers(dir string, top fs.FileInfo) error {
	mode := fs.FileMode(0o700)
	if top.Mode()&0o040 != 0 && os.Chown(dir, -1, int(top.Sys().(*syscall.Stat_t).Gid)) == nil {
		mode = 0o750
	}
	return os.Chmod(dir, mode)
}

// makeShelf makes the directory of a name, and that of the store if it is missing.
func (s *Store) makeShelf(name string) error {
	if err := os.MkdirAll(s.path(name), 0o700); err != nil {
		return err
	}
	top, err := os.Stat(s.cfg.Dir)
	if err != nil {
		return err
	}
	if top.Mode()&0o005 == 0o001 {
		return closeToOthers(s.path(name), top)
	}
	return os.Chmod(s.path(name), 0o755)
}

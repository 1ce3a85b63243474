package apps

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/files"
	"github.com/quorate/quorate/node/internal/files/store"
)

// openFiles returns the Keeper of the application's files. They are in the subdirectory @NAME of the
// node's directory for files. The application's group may read that subdirectory, and has only search
// permission on its parent.
func (s *app) openFiles() (*files.Keeper, error) {
	all := s.n.Files.Root()
	dir := filepath.Join(all, "@"+s.Name)
	if s.Files > 0 && s.n.Config().Files.Space >= 0 {
		if s.Group != "" && !s.n.Files.Apart() {
			return nil, env.RefuseConfig("Apps has "+s.Name+" with files and a group, and the files are in DataDir", "other users cannot enter that directory", "set Files.Dir to a dedicated directory, such as /var/lib/peer-files")
		}
		if err := s.makeFilesDir(all, dir); err != nil {
			return nil, datadir.Refuse("the directory "+dir+" for the files of application "+s.Name+" cannot be created", err.Error(), "let the node's user own "+all+", and be in the application's group", err)
		}
	}
	return s.n.Files.App(s.Name, dir, s.Files), nil
}

func (s *app) makeFilesDir(all, dir string) error {
	if s.Group == "" {
		if err := os.Chmod(dir, 0o700); !errors.Is(err, fs.ErrNotExist) { // an earlier start may have had a group
			return err
		}
		return nil // the directory is created with the first version
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := os.Chown(dir, -1, s.sockets.GID); err != nil {
		return err
	}
	if err := os.Chmod(dir, 0o750); err != nil {
		return err
	}
	return store.AllowTraversal(all)
}

package apps

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/quorate/quorate/internal/problem/field"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/files"
	"github.com/quorate/quorate/node/internal/files/store"
)

// openFiles returns the Replicator of the application's files. They are in the subdirectory @NAME of the
// node's directory for files. The application's group may read that subdirectory, and has only search
// permission on its parent.
func (a *app) openFiles() (*files.Replicator, error) {
	root := a.mgr.Files.Root()
	dir := filepath.Join(root, "@"+a.Name)
	if a.Files > 0 && a.mgr.Config().Files.Space >= 0 {
		if a.Group != "" && !a.mgr.Files.HasOwnDir() {
			return nil, env.RefuseConfig(field.Apps+" has "+a.Name+" with files and a group, and the files are in "+field.DataDir,
				"other users cannot enter that directory", "set "+field.FilesDir+" to a dedicated directory, such as /var/lib/peer-files")
		}
		if err := a.makeFilesDir(root, dir); err != nil {
			return nil, datadir.Refuse("the directory "+dir+" for the files of application "+a.Name+" cannot be created",
				err.Error(), "let the node's user own "+root+", and be in the application's group", err)
		}
	}
	return a.mgr.Files.App(a.Name, dir, a.Files), nil
}

func (a *app) makeFilesDir(root, dir string) error {
	if a.Group == "" {
		if err := os.Chmod(dir, 0o700); !errors.Is(err, fs.ErrNotExist) { // an earlier start may have had a group
			return err
		}
		return nil // the directory is created with the first version
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := os.Chown(dir, -1, a.sockets.GID); err != nil {
		return err
	}
	if err := os.Chmod(dir, 0o750); err != nil {
		return err
	}
	return store.AllowTraversal(root)
}

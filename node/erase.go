package node

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
)

// EraseOptions are for [Erase].
type EraseOptions struct {
	// Confirmed means that an operator has agreed to lose the data. If false, Erase changes nothing, and
	// only reports what it would delete.
	Confirmed bool
}

// Erased describes what [Erase] has deleted, or would delete.
type Erased struct {
	Paths []string `json:"paths"`          // each is removed recursively
	Left  []string `json:"left,omitempty"` // what stays in DataDir and Files.Dir, since it is not known to be the node's
}

// Erase is the factory reset of a stopped node. It deletes the node's data, WAL, retained data, snapshots, files,
// journal, pairing and the secret in DataDir. That cannot be undone. The next start is like the first one.
// Of cfg, it uses DataDir, RequirePaths, WALDir and Files.Dir; the last two may be empty, since the node records them
// at each start. The error wraps [ErrInUse] if a node runs there.
//
// Erase deletes only names that a node makes, so the program's own files in these directories stay. It
// refuses a directory in which no node has run, and a WAL or files that a node in another existing directory has used
// last. If it is interrupted, call it again before you start the node.
// It does not overwrite the disk's blocks, and does not touch snapshot copies.
//
// The other machines are not notified: call [Node.Leave] before, or [Node.Remove] on another machine afterwards.
// A node that still has Join and Secret in its Config joins again, and gets the data back.
func Erase(cfg Config, o EraseOptions) (Erased, error) {
	if cfg.DataDir == "" {
		return Erased{}, configError("DataDir is empty", "a node without a data directory stores nothing", "name the directory")
	}
	dir := datadir.Dir{Path: cfg.DataDir, WAL: cfg.WALDir, FilesDir: cfg.Files.Dir}
	for _, path := range []*string{&dir.Path, &dir.WAL, &dir.FilesDir} {
		if *path == "" {
			continue
		}
		abs, err := filepath.Abs(*path)
		if fi, serr := os.Stat(*path); serr != nil {
			err = serr
		} else if !fi.IsDir() {
			err = fmt.Errorf("%s is a file", *path)
		}
		if err != nil { // a disk that is not mounted would keep its data
			return Erased{}, datadir.Refuse("there is no directory "+*path+", so nothing was erased",
				err.Error(), "name the node's directories as its configuration has them, and mount their disks", err)
		}
		*path = abs
	}
	if err := dir.CheckVolumes(cfg.RequirePaths); err != nil { // the volume would keep its data
		return Erased{}, err
	}
	plan, err := dir.PlanErasure() // before locking, which would create a file in an unrelated directory
	if err != nil {
		return Erased{}, err
	}
	if len(plan.Paths) == 0 {
		return Erased{Left: plan.Left}, nil
	}
	lock, err := dir.Lock()
	if err != nil {
		return Erased{}, err
	}
	defer lock.Unlock()
	for _, files := range dir.ExternalFilesDirs() {
		if files == dir.Path {
			continue
		}
		if _, err := os.Stat(files); err != nil {
			return Erased{}, datadir.Refuse("the node's files in "+files+" cannot be reached, so nothing was erased", err.Error(),
				"mount their disk; if it is permanently gone, try again after: mkdir -p "+problem.ShellQuote(files), err)
		}
		unlock, err := datadir.LockFiles(files)
		if err != nil {
			return Erased{}, err
		}
		defer unlock()
	}
	if plan, err = dir.PlanErasure(); err == nil && o.Confirmed {
		err = plan.Execute()
	}
	if err != nil {
		return Erased{}, err
	}
	return Erased{Paths: plan.Paths, Left: plan.Left}, nil
}

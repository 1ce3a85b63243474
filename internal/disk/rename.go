package disk

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// overlayfs refuses with EXDEV to rename a directory that also exists in its lower layer. Such a directory is first
// copied up: it is replaced by an equal one that only the upper layer has. That takes three steps:
//
//  1. A tree of hard links is built beside it, under linkingPrefix.
//  2. That tree is renamed to linkedPrefix. From then on it is the valid one.
//  3. The directory is removed, and the tree gets its name.
//
// After a crash, FinishCopyUps discards the first step, or repeats the third.
const (
	linkingPrefix = ".linking."
	linkedPrefix  = ".linked."
)

// Rename is os.Rename, but also moves a directory of an overlay's lower layer. The caller must have the directory to
// itself, and must call [FinishCopyUps] on its parent before it reads the directory after a crash.
func Rename(from, to string) error {
	err := os.Rename(from, to)
	if !errors.Is(err, syscall.EXDEV) {
		return err
	}
	if fi, statErr := os.Lstat(from); statErr != nil || !fi.IsDir() {
		return err
	}
	if err := copyUp(filepath.Dir(from), filepath.Base(from)); err != nil {
		return fmt.Errorf("copy %s out of the overlay's lower layer: %w", from, err)
	}
	return os.Rename(from, to)
}

// copyUp follows no link out of parent, since root may run it in another user's directory.
func copyUp(parent, name string) error {
	if err := FinishCopyUps(parent); err != nil {
		return err
	}
	root, err := os.OpenRoot(parent)
	if err != nil {
		return err
	}
	defer root.Close()
	err = linkTree(root, name, linkingPrefix+name)
	if err == nil {
		err = root.Rename(linkingPrefix+name, linkedPrefix+name)
	}
	return cmp.Or(err, FinishCopyUps(parent))
}

// linkTree durably recreates the tree from as to, with hard links to its files.
func linkTree(root *os.Root, from, to string) error {
	fi, err := root.Lstat(from)
	if err != nil {
		return err
	}
	if !fi.IsDir() {
		if err := root.Link(from, to); err != nil || !fi.Mode().IsRegular() {
			return err
		}
		return SyncDir(filepath.Join(root.Name(), to)) // the link has copied the file up
	}
	entries, err := fs.ReadDir(root.FS(), filepath.ToSlash(from))
	if err := cmp.Or(err, root.Mkdir(to, 0o700)); err != nil {
		return err
	}
	for _, e := range entries {
		if err := linkTree(root, filepath.Join(from, e.Name()), filepath.Join(to, e.Name())); err != nil {
			return err
		}
	}
	dir, err := root.Open(to)
	if err != nil {
		return err
	}
	defer dir.Close()
	return cmp.Or(ignoreUnsupported(copyOwner(fi, dir)), copyACL(filepath.Join(root.Name(), from), dir), dir.Chmod(fi.Mode()), dir.Sync())
}

// FinishCopyUps leaves each directory in parent that [Rename] was copying up whole, and under its old name.
func FinishCopyUps(parent string) error {
	entries, _ := os.ReadDir(parent) // one that is missing has nothing to finish
	for _, e := range entries {
		tree := filepath.Join(parent, e.Name())
		var err error
		if name, ok := strings.CutPrefix(e.Name(), linkedPrefix); ok && filepath.IsLocal(name) && name != "." {
			err = replaceTree(tree, filepath.Join(parent, name))
		} else if strings.HasPrefix(e.Name(), linkingPrefix) {
			err = os.RemoveAll(tree)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func replaceTree(tree, old string) error {
	if err := SyncDir(filepath.Dir(tree)); err != nil { // the tree's name must last before anything is removed
		return err
	}
	if err := os.RemoveAll(old); err != nil {
		return err
	}
	if err := os.Rename(tree, old); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(old))
}

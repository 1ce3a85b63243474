package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/problem"
)

// A clone of a data directory refers to the same WAL and files as the original, and has the same links. So each
// directory outside the data directory has a marker that names its owner, in one line: 1 "PATH".
const (
	ownerName   = ".quorate-owner"
	ownerFormat = "1 %q\n"
)

// MarkExternalDirs marks the directories of the WAL and the files, and those to which links in the data directory lead.
// The caller has started the node, so no other node uses them. Unchanged markers are not rewritten.
func (d Dir) MarkExternalDirs() error {
	own, err := filepath.Abs(d.Path)
	if err != nil {
		return err
	}
	dirs := []string{d.WAL, d.FilesDir}
	member := memberdir.Dir{Data: d.Member()}
	for _, path := range []string{d.Member(), d.join(memberName, "member"), member.WAL(), filepath.Dir(member.DB()), d.Snapshots(), d.Files(), d.TLS()} {
		if _, err := os.Readlink(path); err == nil {
			dirs = append(dirs, path)
		}
	}
	var errs []error
	for _, dir := range dirs {
		if !exists(dir) {
			continue
		}
		if owner, _ := ownerOf(dir); owner != own {
			errs = append(errs, disk.WriteOwned(filepath.Join(dir, ownerName), fmt.Appendf(nil, ownerFormat, own), 0o600))
		}
	}
	return errors.Join(errs...)
}

// ownerOf returns the data directory that the marker in dir names, or "" if there is no marker.
func ownerOf(dir string) (owner string, err error) {
	text, err := os.ReadFile(filepath.Join(dir, ownerName))
	if isAbsent(err) {
		return "", nil
	}
	if err == nil {
		_, err = fmt.Sscanf(string(text), ownerFormat, &owner)
	}
	return owner, err
}

func isAbsent(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// CheckWALOwner refuses to move or replace the WAL of a stopped node, if that WAL is another node's.
func (d Dir) CheckWALOwner() error {
	switch {
	case d.WAL == "":
		return nil
	case exists(filepath.Join(d.WAL, ownerName)):
		return d.checkOwnerMarker(d.WAL)
	}
	// An older version writes no marker, but locks its WAL while it runs.
	if err := (memberdir.Dir{Data: d.Member(), Log: d.WAL}).AwaitLog(); err != nil {
		return problem.RefuseCause(ErrInUse, err, "in-use", "the WAL in "+d.WAL+" is in use, so nothing was changed", err.Error(),
			"if "+d.Path+" is a copy, leave that WAL to the original; otherwise stop the node that uses it")
	}
	return nil
}

// checkOwnerMarker refuses a change of dir if its marker names another data directory that exists. If that one does not
// exist, it was moved here.
func (d Dir) checkOwnerMarker(dir string) error {
	if d.contains(dir) { // the marker may have been copied along
		return nil
	}
	unmark := "rm " + problem.ShellQuote(filepath.Join(dir, ownerName))
	owner, err := ownerOf(dir)
	if err != nil {
		return Refuse("the owner of "+dir+" is unknown, so nothing was changed", "its owner marker cannot be read: "+err.Error(),
			"run this as the node's user; if the marker is corrupt and no other node uses that directory, try again after: "+unmark, err)
	}
	if _, err := os.Stat(owner); isAbsent(err) || sameDir(owner, d.Path) {
		return nil
	}
	return Refuse(dir+" belongs to the node in "+owner+", so nothing was changed",
		"that node was the last to start with it; "+d.Path+" may be a copy of its directory",
		"delete a mere copy like any other directory, and try out a restore in an empty one; "+
			"if the node has moved here and "+owner+" is no longer used, try again after: "+unmark, nil)
}

// contains reports whether dir is the data directory or lies in it, after all links are followed.
func (d Dir) contains(dir string) bool {
	outer, outerErr := filepath.EvalSymlinks(d.Path)
	inner, innerErr := filepath.EvalSymlinks(dir)
	return errors.Join(outerErr, innerErr) == nil && strings.HasPrefix(inner+"/", outer+"/")
}

// checkNotParentOfNode refuses the erasure of a directory that is no node's, if a node's lies directly below it. A
// success would make an operator believe that this node is erased.
func (d Dir) checkNotParentOfNode() error {
	lock, err := os.Lstat(d.LockFile())
	erasedBefore := err == nil && lock.Mode() == 0o600 && lock.Size() == 0 // an erasure leaves just such a file
	if erasedBefore || d.belongsToNode() {
		return nil
	}
	for _, name := range namesWithPrefix(d.Path, "") {
		if below := (Dir{Path: d.join(name)}); below.belongsToNode() {
			return Refuse(d.Path+" is not a node's data directory, so nothing was erased", "a node's directory lies below it: "+below.Path,
				"name that one: peer reset --erase --data-dir "+problem.ShellQuote(below.Path), nil)
		}
	}
	return nil
}

// hasFileList reports whether path is or has the list of a version of files. Other programs name files by their
// checksums too, but only a node writes SUM.list.
func hasFileList(path string) (found bool) {
	filepath.WalkDir(path, func(path string, _ fs.DirEntry, _ error) error {
		found = fileListPattern.MatchString(filepath.Base(path))
		if found {
			return fs.SkipAll
		}
		return nil
	})
	return found
}

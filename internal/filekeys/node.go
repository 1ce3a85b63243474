package filekeys

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/problem"
)

// Package recipes exports these errors, and documents them.
var (
	ErrRefused = errors.New("files not acceptable")
	ErrNoRoom  = errors.New("too few machines can take the files")
)

// ErrGone says that a version was removed before a reader could lock it. A newer one follows.
var ErrGone = errors.New("the version is no longer on disk")

// A Version is recipes.FilesVersion, which is documented there.
type Version struct {
	Number int64     `json:"number"`
	Dir    string    `json:"dir,omitempty"`
	Size   int64     `json:"size"`
	Files  int       `json:"files"`
	By     string    `json:"by,omitempty"`
	At     time.Time `json:"at,omitzero"`
}

// Version returns the record for programs, with its location on this machine.
func (r Record) Version(dir string) Version {
	return Version{Number: r.Number, Dir: dir, Size: r.Size, Files: r.Files, By: r.By, At: r.At}
}

// Terms are the conditions under which a version becomes current.
type Terms struct {
	Guard  *clientv3.Cmp // nil for none
	Copies int
}

// A Node keeps the files of this machine. Its callers have checked the name.
type Node interface {
	// Put creates a version from dir, and returns once it is current.
	Put(ctx context.Context, name, dir string, t Terms) (Version, error)
	// Back rolls back to the previous version.
	Back(ctx context.Context, name string, t Terms) (Version, error)
	// Current returns the version that this machine's link names; Number 0 if there is none.
	Current(ctx context.Context, name string) (Version, error)
	// Watch calls tell with the current version, now and after each change. It returns when ctx is done, or on a
	// permanent error.
	Watch(ctx context.Context, name string, tell func(Version)) error
	// Hold keeps the directory of a version on the disk until release. It may return ErrGone.
	Hold(dir string) (release func(), err error)
}

// CheckName returns an error that wraps sentinel unless name is valid.
func CheckName(name string, sentinel error) error {
	if ValidName(name) {
		return nil
	}
	return problem.Refuse(sentinel, "name", fmt.Sprintf("%.80q is not a valid name for files", name),
		"it becomes a directory on every machine, so it has 1 to 63 of a-z, 0-9, - and _", "use such a name")
}

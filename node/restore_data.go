package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
)

// restoring is one restore.
type restoring struct {
	dir    datadir.Dir
	log    *slog.Logger
	from   origin
	noWait bool

	peerURL string // the new member's peer URL, if other nodes must reach it
}

// origin is what is restored: the file of a snapshot, or data that was kept.
type origin struct {
	info SnapshotInfo
	kept memberdir.Kept
}

// find resolves from: a name that Snapshots lists, kept data, or a file.
func (r *restoring) find(from string) error {
	name := from
	if !strings.ContainsRune(from, filepath.Separator) {
		name = r.dir.Named(from)
	}
	fi, err := os.Stat(name)
	if err != nil && name != from {
		fi, err = os.Stat(from)
		name = from
	}
	if errors.Is(err, fs.ErrPermission) {
		return unreadable(name, err)
	}
	if err != nil {
		return &Error{Problem: Problem{Code: "snapshot-missing", What: "no snapshot " + problem.Word(from), Why: err.Error(),
			Do: "name a file, or one of the snapshots in " + problem.Word(r.dir.Snapshots())}, Err: errors.Join(ErrSnapshot, err)}
	}
	if fi.IsDir() {
		return r.findKept(name, fi)
	}
	in, facts, err := checkSnapshot(name)
	if err == nil && facts.Auth {
		err = &Error{Problem: Problem{Code: "snapshot-users", What: "the snapshot " + name + " has etcd's own users turned on", Why: "a node does not use etcd's users, and would refuse every request",
			Do: "run etcdctl auth disable on the cluster that it came from, and take another snapshot"}, Err: ErrSnapshot}
	}
	var p *Error
	if errors.Is(err, embed.ErrVersion) && errors.As(err, &p) {
		err = &Error{Problem: Problem{Code: p.Code, What: "the snapshot " + name + " was written by a newer version", Why: p.Why,
			Do: "install that version to restore it, or restore another one: peer snapshot ls"}, Err: errors.Join(ErrSnapshot, err)}
	}
	r.from.info = in
	return err
}

// unreadable returns the error for data that belongs to another user, such as root.
func unreadable(path string, err error) error {
	return &Error{Problem: Problem{Code: "snapshot-unreadable", What: path + " cannot be read by this user", Why: err.Error(),
		Do: fmt.Sprintf("give it to this user, as root: chown -R %d %s", os.Geteuid(), problem.Word(path))}, Err: errors.Join(ErrSnapshot, err)}
}

func (r *restoring) findKept(dir string, fi fs.FileInfo) error {
	r.from.kept = r.dir.KeptAt(dir)
	size, err := r.from.kept.Size()
	if _, derr := os.ReadDir(dir); errors.Is(derr, fs.ErrPermission) || errors.Is(err, fs.ErrPermission) {
		return unreadable(dir, cmp.Or(derr, err))
	}
	if err != nil {
		return &Error{Problem: Problem{Code: "snapshot-damaged", What: dir + " has no data that a node has kept", Why: err.Error(), Do: "name a directory kept-…, or a snapshot"}, Err: errors.Join(ErrSnapshot, err)}
	}
	if !r.from.kept.HasLog() {
		return &Error{Problem: Problem{Code: "kept-log", What: "the log of " + dir + " is not there", Why: "the log has the last writes; perhaps the node kept it in a separate directory",
			Do: "name the node's wal_dir: --wal-dir DIR"}, Err: ErrSnapshot}
	}
	r.from.info = SnapshotInfo{Name: filepath.Base(dir), Path: dir, Time: fi.ModTime().UTC(), Size: size}
	return nil
}

// check refuses a restore that could not be finished.
func (r *restoring) check(quota int64) error {
	refuse := func(code, what, why, do string) error {
		return &Error{Problem: Problem{Code: code, What: what, Why: why, Do: do}, Err: ErrSnapshot}
	}
	in := r.from.info
	if quota > 0 && r.from.kept.Dir == "" && in.Size > quota {
		return refuse("snapshot-large", "the snapshot is too large for this node", fmt.Sprintf("it has %.1f MiB, and the quota is %.1f MiB", float64(in.Size)/(1<<20), float64(quota)/(1<<20)), "restore another one, or raise the quota")
	}
	if free, err := disk.Look(r.dir.Path); err == nil && free.Bytes < 2*in.Size {
		return refuse("restore-space", "there is no room to restore", fmt.Sprintf("%d MiB are free, and it needs %d MiB, twice the size of the data", free.Bytes>>20, in.Size>>19), disk.Room(r.dir.Path, nil))
	}
	if path := r.dir.MountPoint(); path != "" {
		return refuse("restore-mount", path+" cannot be replaced", "it is a mount point, and a mount point cannot be renamed", "mount that disk one level higher, at "+problem.Word(filepath.Dir(path)))
	}
	return nil
}

// takeIn writes the new data into etcd.next, beside the data in use.
func (r *restoring) takeIn(ctx context.Context) error {
	if err := r.dir.DiscardNext(); err != nil {
		return err
	}
	next := r.dir.Next()
	var err error
	if r.from.kept.Dir != "" {
		err = embed.TakeKept(ctx, next, r.from.kept)
	} else {
		err = memberdir.ImportSnapshot(ctx, next, r.from.info.Path)
	}
	if err != nil {
		return errors.Join(err, r.dir.DiscardNext())
	}
	return nil
}

// order commits the restore. It creates an etcd cluster on the new data, and records that cluster
// in state.json as the node's cluster. From then on the old data must not be used, and Install does
// the rest.
func (r *restoring) order(state *bootstrap.State, known int64, now time.Time) (kept string, err error) {
	next := embed.Config{Name: state.ID, Dir: r.dir.Next(), PeerURL: cmp.Or(r.peerURL, peerURL(cmp.Or(state.Ports.Raft, 1)))}
	taken, err := memberdir.RevisionAtRest(next.Dir)
	if err != nil {
		return "", err
	}
	files, err := (&snapshots{dir: r.dir}).files()
	if err != nil {
		return "", err
	}
	known = max(known, taken)
	if len(files) > 0 {
		known = max(known, files[0].Revision)
	}
	cluster, member, err := embed.Refound(next, r.dir.NextLog(), memberdir.NextRevision(known, now))
	if err != nil {
		return "", err
	}
	return r.dir.Order(state, cluster, member, now)
}

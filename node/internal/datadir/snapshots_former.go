package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/quorate/quorate/internal/disk"
)

// formerName is the subdirectory for snapshots of other data, which would disturb the schedule: a new snapshot is due
// only above the highest revision. Former snapshots can be listed and restored, and only an operator deletes them,
// apart from that of [Dir.InstallReplaced].
const formerName = "former"

// ForeignSnapshots returns the snapshots that cannot belong to data at this revision: those with a higher revision, and
// those taken before them.
func ForeignSnapshots(files []Snapshot, revision int64) []Snapshot {
	var last time.Time
	for _, f := range files {
		if f.Revision > revision && f.At.After(last) {
			last = f.At
		}
	}
	return slices.DeleteFunc(slices.Clone(files), func(f Snapshot) bool { return f.Revision <= revision && !f.At.Before(last) })
}

// ArchiveSnapshots moves files to the former snapshots.
func (d Dir) ArchiveSnapshots(files []Snapshot) error {
	var names []string
	for _, f := range files {
		names = append(names, f.Name())
	}
	return moveAll(d.Snapshots(), d.Snapshot(formerName), names)
}

// FormerSnapshots returns the snapshots of data that the node had before, newest first.
func (d Dir) FormerSnapshots() ([]Snapshot, error) { return listSnapshots(d.Snapshot(formerName)) }

// FindSnapshot returns the path of an existing snapshot, which may be a former one.
func (d Dir) FindSnapshot(name string) string {
	if former := d.FormerSnapshot(name); disk.IsMissing(d.Snapshot(name)) && exists(former) {
		return former
	}
	return d.Snapshot(name)
}

// FormerSnapshot is the path of the former snapshot of that name.
func (d Dir) FormerSnapshot(name string) string { return d.join(snapshotsName, formerName, name) }

// InstallReplaced makes the file tmp a former snapshot of data that a raft snapshot replaces, and returns its path. It
// deletes the previous one.
func (d Dir) InstallReplaced(tmp string, revision int64, now time.Time) (string, error) {
	f := Snapshot{Revision: revision, At: now, Replaced: true}
	path := d.FormerSnapshot(f.Name())
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return "", err
	}
	if err := errors.Join(renameAndSync(tmp, path), disk.SyncDir(d.Snapshots())); err != nil {
		return "", err
	}
	d.removeReplaced(f.Name())
	return path, nil
}

// ReclaimReplaced deletes that snapshot unless need bytes are free. It is only a precaution, and must not cost a healthy
// member its disk space.
func (d Dir) ReclaimReplaced(need int64) {
	if free, err := disk.FreeSpace(d.Snapshots()); err == nil && free.Bytes < need {
		d.removeReplaced("")
	}
}

func (d Dir) removeReplaced(except string) {
	files, _ := d.FormerSnapshots()
	for _, f := range files {
		if f.Replaced && f.Name() != except {
			os.Remove(d.FormerSnapshot(f.Name()))
		}
	}
}

// moveSnapshots moves all snapshots from one data directory to another. The directory of snapshots itself
// stays, since it may be a mount point or a link. If it is on another disk, its snapshots become former ones.
func moveSnapshots(from, to Dir) error {
	names := slices.DeleteFunc(namesWithPrefix(from.Snapshots(), ""), func(name string) bool {
		_, ok := ParseSnapshot(name)
		return !ok
	})
	err := moveAll(from.Snapshots(), to.Snapshots(), names)
	if errors.Is(err, syscall.EXDEV) {
		return moveAll(from.Snapshots(), from.Snapshot(formerName), names)
	}
	if err != nil {
		return err
	}
	return moveAll(from.Snapshot(formerName), to.Snapshot(formerName), namesWithPrefix(from.Snapshot(formerName), ""))
}

// moveAll moves entries of one directory into another, which it creates if it needs it.
func moveAll(from, to string, names []string) error {
	if len(names) == 0 {
		return nil
	}
	if err := os.MkdirAll(to, 0o700); err != nil {
		return fmt.Errorf("create %s: %w", to, err)
	}
	for _, name := range names {
		if err := renameAndSync(filepath.Join(from, name), filepath.Join(to, name)); err != nil {
			return err
		}
	}
	return disk.SyncDir(from)
}

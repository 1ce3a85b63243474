package datadir

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/osdep"
	"github.com/quorate/quorate/internal/problem"
)

// A node begins no directory on the bare mount point of a volume that is missing. A directory that it already uses
// there stays in use, so that neither an obsolete line of fstab nor a move of the data stops a site.
const (
	// volumesName records where the node's directories were mounted. The directories of the WAL and the files have
	// it too, since the data directory cannot tell that it is missing itself.
	volumesName = ".quorate-volumes"
	// coveredName marks a data directory over which the real one was mounted.
	coveredName = ".quorate-covered"
	// keepName is the file by which an operator puts a directory in use.
	keepName = ".keep"
)

type volumeRecord struct {
	Format int               `json:"v"`
	Points map[string]string `json:"points"` // by directory
}

// readVolumeRecord returns the first record that can be read.
func (d Dir) readVolumeRecord() map[string]string {
	for _, dir := range []string{d.Path, d.WAL, d.FilesDir} {
		if dir == "" {
			continue
		}
		var r volumeRecord
		if text, _ := os.ReadFile(filepath.Join(dir, volumesName)); json.Unmarshal(text, &r) == nil && r.Format == 1 {
			return r.Points
		}
	}
	return nil
}

// RecordVolumes records the mount points of dirs, except of those whose volume is missing. A node whose directories are
// all on one file system writes nothing.
func (d Dir) RecordVolumes(dirs ...string) (err error) {
	v, before := disk.ReadVolumes(), d.readVolumeRecord()
	points := map[string]string{}
	maps.Copy(points, before)
	spread := before != nil
	for _, dir := range dirs {
		if dir == "" || d.CheckMounted(dir) != nil {
			continue
		}
		abs, _ := filepath.Abs(dir)
		points[abs] = v.PointOf(dir)
		spread = spread || points[abs] != v.PointOf(d.Path)
	}
	if !spread {
		return nil
	}
	text, _ := json.Marshal(volumeRecord{1, points}) // strings cannot fail
	for _, dir := range []string{d.Path, d.WAL, d.FilesDir} {
		file := filepath.Join(dir, volumesName)
		if have, _ := os.ReadFile(file); exists(dir) && !bytes.Equal(have, text) {
			err = errors.Join(err, disk.WriteOwned(file, text, 0o600))
		}
	}
	return err
}

// CheckMounted returns an error that wraps [disk.ErrNotMounted] if dir is locked, or if the node must not begin dir,
// because dir is not in use and its volume is missing.
func (d Dir) CheckMounted(dir string) error {
	if dir == "" {
		return nil
	}
	if locked := disk.LockedAbove(dir); locked != "" {
		return refuseVolume(dir+" cannot be used yet", locked+" is encrypted, and locked or not writable", "unlock that directory; if it is unlocked, make it writable for the node's user")
	}
	if d.isInUse(dir) { // this also triggers an automount, so it comes before the mount table is read
		return nil
	}
	abs, _ := filepath.Abs(dir)
	v := disk.ReadVolumes()
	point := v.Missing(dir, d.readVolumeRecord()[abs])
	if point == "" || dir != d.Path && v.Missing(d.Path, point) == point { // the data does without that volume too
		return nil
	}
	begin := fmt.Sprintf("install -d -o %d -m 0700 %s && touch %s", d.userID(), problem.ShellQuote(dir), problem.ShellQuote(filepath.Join(dir, keepName)))
	if !exists(point) { // the target of a link
		begin = "mkdir -p " + problem.ShellQuote(point) + " && " + begin
	}
	return refuseVolume(dir+" cannot be used yet", "it belongs on "+point+", which is not mounted",
		"mount or unlock that volume; only if it is permanently gone, begin without it: "+begin)
}

// userID returns the node's user. A command such as peer reset may run as root.
func (d Dir) userID() int {
	if fi, err := os.Stat(d.Path); err == nil && os.Geteuid() == 0 {
		if stat, ok := fi.Sys().(*osdep.Stat); ok {
			return int(stat.Uid)
		}
	}
	return os.Geteuid()
}

// isInUse ignores unknown files in the data directory, since a product may keep its own there.
func (d Dir) isInUse(dir string) bool {
	if dir == d.Path {
		return d.HasState() || exists(d.LockFile()) || exists(d.join(keepName))
	}
	f, err := os.Open(dir)
	if err != nil {
		return false
	}
	defer f.Close()
	names, _ := f.Readdirnames(1)
	return len(names) > 0
}

// CheckVolumes refuses to write the node's data while one of its volumes is missing. required are paths that must exist.
func (d Dir) CheckVolumes(required []string) error {
	for _, path := range required {
		if _, err := os.Stat(path); err != nil {
			return refuseVolume("the node waits for "+path, "the configuration requires it: "+err.Error(), "mount or unlock its volume")
		}
	}
	if d.Path == "" {
		return nil
	}
	if marker := d.join(coveredName); exists(marker) {
		return refuseVolume(d.Path+" cannot be used yet", "at an earlier start, a volume with this node's real data was mounted over it",
			"mount or unlock that volume; only if it is permanently gone: rm "+problem.ShellQuote(marker))
	}
	return cmp.Or(d.CheckMounted(d.Path), d.CheckMounted(d.Member()), d.CheckMounted(d.WAL))
}

func refuseVolume(what, why, do string) error { return Refuse(what, why, do, disk.ErrNotMounted) }

// MarkCovered marks the directory of lock, which a mount now hides, so that no node starts there again.
func MarkCovered(lock *disk.DirLock) error { return lock.CreateFile(coveredName) }

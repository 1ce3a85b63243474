package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/disk"
)

// retainedPrefix is the prefix of directories with data that a node no longer uses: kept-<etcd's cluster
// ID>-<UTC time>. retention.go decides which of them the node deletes.
const retainedPrefix = "kept-"

const retainedTimeLayout = "20060102T150405Z"

func retainedPrefixFor(cluster uint64) string { return fmt.Sprintf("%s%x-", retainedPrefix, cluster) }

func retainedName(cluster uint64, now time.Time) string {
	return retainedPrefixFor(cluster) + now.UTC().Format(retainedTimeLayout)
}

// newRetainedName returns a name for retained data that is not in use. The check is needed because two names
// made within one second are the same if the cluster ID is unknown.
func (d Dir) newRetainedName(cluster uint64, now time.Time) string {
	for ; ; now = now.Add(time.Second) {
		name := retainedName(cluster, now)
		if !exists(d.path(dataRetained, name)) && (d.WAL == "" || !exists(d.path(walRetained, name))) {
			return name
		}
	}
}

// namesWithPrefix returns the names in dir that begin with prefix, sorted. It uses no glob, because the
// directory's path may contain brackets.
func namesWithPrefix(dir, prefix string) (names []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), prefix) {
			names = append(names, e.Name())
		}
	}
	return names
}

// IsRetainedName reports whether name is a valid name for a directory of retained data.
func IsRetainedName(name string) bool {
	return strings.HasPrefix(name, retainedPrefix) && filepath.Base(name) == name
}

// Retain renames the member's directory to kept-…, and then an external WAL. While the WAL is in place, the node counts
// as having data, so after a crash between the renames Retain is called again.
func (d Dir) Retain(cluster uint64, now time.Time) error {
	name := retainedName(cluster, now)
	if disk.IsMissing(d.Member()) && d.WAL != "" {
		if disk.IsMissing(d.WAL) { // a node that never had a member has not made that directory
			return disk.SyncDir(d.Path)
		}
		name = d.interruptedRetainName(cluster, name)
	}
	if err := renameAndSync(d.Member(), d.path(dataRetained, name)); err != nil || d.WAL == "" {
		return err
	}
	return renameAndSync(d.ExternalWAL(), d.path(walRetained, name))
}

// interruptedRetainName returns the name that an interrupted Retain gave the member's directory, or else name.
func (d Dir) interruptedRetainName(cluster uint64, name string) string {
	for _, retained := range slices.Backward(namesWithPrefix(d.Path, retainedPrefixFor(cluster))) { // newest first
		if disk.IsMissing(d.path(walRetained, retained)) {
			return retained
		}
	}
	return name
}

func renameAndSync(from, to string) error {
	if err := disk.Rename(from, to); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("retain the member's data: %w", err)
	}
	return disk.SyncDir(filepath.Dir(to))
}

// RemoveRetained removes retained data, with its files, and its WAL if that is elsewhere. The error is
// fs.ErrNotExist if no retained data has that name.
func (d Dir) RemoveRetained(name string) error {
	if _, err := os.Lstat(d.path(dataRetained, name)); errors.Is(err, fs.ErrNotExist) {
		return err
	}
	_, files := d.retainedFilesPaths(name)
	if err := os.RemoveAll(files); err != nil {
		return err
	}
	if d.WAL != "" {
		if err := os.RemoveAll(d.path(walRetained, name)); err != nil {
			return err
		}
	}
	return os.RemoveAll(d.path(dataRetained, name))
}

// Discard adds .discarded to the name of the member's directory, and deletes the directory
// that was discarded before. The caller knows that neither was ever part of a quorum, so
// neither holds anything that was acknowledged. The newly discarded directory stays for
// diagnosis.
func (d Dir) Discard() error {
	dirs := []string{d.Member()}
	if d.WAL != "" {
		dirs = append(dirs, d.ExternalWAL()) // not WAL itself, which may be a mount point
	}
	for _, dir := range dirs {
		aside := dir + discardedSuffix
		if err := os.RemoveAll(aside); err != nil {
			return fmt.Errorf("remove %s: %w", aside, err)
		}
		if err := disk.Rename(dir, aside); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("move the member directory aside: %w", err)
		}
	}
	return nil
}

// LiveData returns the paths of the current member's data and WAL.
func (d Dir) LiveData() memberdir.Retained {
	return memberdir.Retained{Dir: d.Member(), Log: d.ExternalWAL()}
}

// RetainedAt returns the paths of the member's data and WAL for dir, which is a directory of retained data (kept-…).
func (d Dir) RetainedAt(dir string) memberdir.Retained {
	retained := memberdir.Retained{Dir: dir}
	if whole := (Dir{Path: dir}); whole.HasMember() { // Reset retained a whole data directory
		retained.Dir = whole.Member()
	}
	if d.WAL != "" {
		wal := d.path(walRetained, filepath.Base(dir))
		if _, err := os.Stat(wal); err == nil {
			retained.Log = wal
		}
	}
	if !retained.HasLog() {
		retained.Log = recordedWAL(dir)
	}
	return retained
}

// recordedWAL returns the WAL of the retained data in dir, by the WAL directory that its own node has recorded, or "".
// So retained data can be restored into another data directory, which must not use that WAL directory itself.
func recordedWAL(dir string) string {
	dir, _ = filepath.Abs(dir)
	for _, home := range []string{dir, filepath.Dir(dir)} { // only a reset keeps the state file with the data
		s, _ := stateAt(home)
		wal := filepath.Join(s.WALDir, filepath.Base(dir))
		if filepath.IsAbs(wal) && exists(wal) {
			return wal
		}
	}
	return ""
}

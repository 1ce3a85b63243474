package maintenance

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	etcdembed "go.etcd.io/etcd/server/v3/embed"

	"github.com/quorate/quorate/internal/wait"
)

// etcd purges its old files every 30 s, and dies if it cannot list a directory. That happens whenever the program has
// no free file descriptor. So the member purges them itself, and retries after a failure.

const purgeInterval = 30 * time.Second

// Retention is the number of raft snapshots and WAL segments to retain. 0 retains all.
type Retention struct{ snapshots, segments int }

// TakeOverPurge disables etcd's own purging, and returns its settings.
func TakeOverPurge(e *etcdembed.Config) Retention {
	keep := Retention{int(e.MaxSnapFiles), int(e.MaxWalFiles)}
	e.MaxSnapFiles, e.MaxWalFiles = 0, 0
	return keep
}

// purgeableFiles returns the oldest of the sorted names with that suffix, beyond the newest keep.
func purgeableFiles(names []string, suffix string, keep int) (old []string) {
	for _, name := range names {
		if strings.HasSuffix(name, suffix) && keep > 0 {
			old = append(old, name)
		}
	}
	return old[:max(0, len(old)-keep)]
}

// parseIndex returns the raft index in the file name of a snapshot or WAL segment.
func parseIndex(name, suffix string) (index uint64, ok bool) {
	var first uint64
	_, err := fmt.Sscanf(name, "%016x-%016x", &first, &index)
	return index, err == nil && strings.HasSuffix(name, suffix)
}

// purgeableSegments returns the WAL segments that can be removed. A restart reads the WAL from the last saved
// snapshot, so all later entries are retained. etcd's file locks do not ensure that; see etcdpatch.IsSurvivable.
func purgeableSegments(segments, snapshots []string, keep int) []string {
	var saved uint64
	for _, name := range snapshots {
		if index, ok := parseIndex(name, ".snap"); ok {
			saved = max(saved, index)
		}
	}
	begun := 0 // segments that begin before the snapshot; the last of them has it
	for _, name := range segments {
		if first, ok := parseIndex(name, ".wal"); ok && first < saved {
			begun++
		}
	}
	old := purgeableFiles(segments, ".wal", keep)
	return old[:min(len(old), max(0, begun-1))]
}

// RunPurger calls Purge periodically.
func (m *Maintainer) RunPurger(ctx context.Context) {
	for {
		if err := m.Purge(); err != nil {
			m.log.Warn("old WAL segments could not be purged yet", "member", m.name, "err", err)
		}
		if !wait.Sleep(ctx, purgeInterval) {
			return
		}
	}
}

// Purge removes the raft snapshots and WAL segments beyond the retention.
func (m *Maintainer) Purge() error {
	snapDir, walDir := m.srv.Cfg.SnapDir(), m.srv.Cfg.WALDir()
	snapshots, err := fileutil.ReadDir(snapDir)
	if err != nil {
		return err
	}
	for _, name := range append(purgeableFiles(snapshots, ".snap", m.retention.snapshots), purgeableFiles(snapshots, ".snap.db", m.retention.snapshots)...) {
		if err := os.Remove(filepath.Join(snapDir, name)); err != nil {
			return err
		}
	}
	segments, err := fileutil.ReadDir(walDir)
	if err != nil {
		return err
	}
	for _, name := range purgeableSegments(segments, snapshots, m.retention.segments) {
		f, err := fileutil.TryLockFile(filepath.Join(walDir, name), os.O_WRONLY, fileutil.PrivateFileMode)
		if err == fileutil.ErrLocked { // etcd still needs it, and the later ones
			return nil
		} else if err != nil {
			return err
		}
		err = os.Remove(f.Name())
		f.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/problem"
)

// A restore replaces a node's data in three steps. A crash at any moment leaves either the
// complete old data or the complete new data:
//
//  1. The new data is written into etcd.next. A manifest that names its etcd
//     cluster is written last.
//  2. CommitRestore makes state.json name that cluster as the node's own.
//  3. The old data is renamed, then the new. Each start finishes these renames,
//     or removes etcd.next if there was no commit.
const (
	nextDir      = "etcd.next"
	nextWAL      = "wal.next" // in WALDir
	manifestName = "restored.json"
)

const manifestFormat = 1

// A restoreManifest describes the data in etcd.next.
type restoreManifest struct {
	Format   int    `json:"format"`       // manifestFormat
	Cluster  string `json:"etcd_cluster"` // the ID of its etcd cluster, in hexadecimal digits
	Retained string `json:"kept"`         // the name under which the old data is retained
}

// A location identifies one of the directories that a restore renames.
type location int

const (
	dataLive location = iota
	dataNext
	dataRetained
	walLive // the three WAL locations are used only with Dir.WAL
	walNext
	walRetained
)

type move struct{ from, to location }

// pendingMoves returns the renames that are still to do after the commit. etcd.next is renamed
// last, so the restore is unfinished while it exists. The function is pure.
func pendingMoves(present func(location) bool) (moves []move) {
	if !present(dataNext) {
		return nil
	}
	if present(walNext) {
		if present(walLive) {
			moves = append(moves, move{walLive, walRetained})
		}
		moves = append(moves, move{walNext, walLive})
	}
	if present(dataLive) {
		moves = append(moves, move{dataLive, dataRetained})
	}
	return append(moves, move{dataNext, dataLive})
}

func (d Dir) path(p location, retained string) string {
	switch p {
	case dataLive:
		return d.Member()
	case dataNext:
		return filepath.Join(d.Path, nextDir)
	case dataRetained:
		return filepath.Join(d.Path, retained)
	case walLive:
		return d.ExternalWAL()
	case walNext:
		return filepath.Join(d.WAL, nextWAL)
	}
	return filepath.Join(d.WAL, retained)
}

// Install finishes a committed restore, and removes the files of an uncommitted one.
func (d Dir) Install(state rules.State) error {
	next := d.path(dataNext, "")
	var manifest restoreManifest
	text, err := os.ReadFile(filepath.Join(next, manifestName))
	if err == nil {
		err = json.Unmarshal(text, &manifest)
	}
	if err != nil || manifest.Cluster != strconv.FormatUint(state.EtcdCluster, 16) {
		return d.DiscardNext()
	}
	if manifest.Format > manifestFormat {
		return &problem.Error{
			Err: embed.ErrVersion,
			Problem: problem.Problem{
				Code: "data-newer",
				What: "a newer version has begun to restore the data in " + d.Path,
				Why:  fmt.Sprintf("its marker file has format %d, and this program supports %d", manifest.Format, manifestFormat),
				Do:   "start that version, so that it finishes the restore",
			},
		}
	}
	present := func(p location) bool { return (p < walLive || d.WAL != "") && exists(d.path(p, manifest.Retained)) }
	for _, m := range pendingMoves(present) {
		from, to := d.path(m.from, manifest.Retained), d.path(m.to, manifest.Retained)
		if err := disk.Rename(from, to); err != nil {
			return fmt.Errorf("put the restored data in place: %w", err)
		}
		if err := disk.SyncDir(filepath.Dir(to)); err != nil {
			return fmt.Errorf("put the restored data in place: %w", err)
		}
	}
	// The manifest is no longer needed, but does no harm if it stays.
	os.Remove(filepath.Join(d.path(dataLive, ""), manifestName))
	return nil
}

// DiscardNext removes the new data of a restore that was never committed.
func (d Dir) DiscardNext() error {
	paths := []string{d.path(dataNext, "")}
	if d.WAL != "" {
		paths = append(paths, d.path(walNext, ""))
	}
	for _, path := range paths {
		if err := os.RemoveAll(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove the files of an unfinished restore: %w", err)
		}
	}
	return nil
}

// Next is the member's directory into which a restore writes the new data.
func (d Dir) Next() string { return d.path(dataNext, "") }

// NextWAL is where a restore writes the WAL of the new data.
func (d Dir) NextWAL() string {
	if d.WAL != "" {
		return d.path(walNext, "")
	}
	return filepath.Join(d.Next(), "member", walName)
}

// NextReady reports whether the new data of a restore is completely written.
func (d Dir) NextReady() bool { return exists(filepath.Join(d.Next(), manifestName)) }

// CommitRestore makes the new data, with these etcd IDs, the node's own. From then on the old data must not be used,
// and Install does the rest. It returns the name under which the old data will be retained, or "" if there is none.
func (d Dir) CommitRestore(state *rules.State, cluster, member uint64, now time.Time) (retained string, err error) {
	retained = d.newRetainedName(state.EtcdCluster, now)
	manifest, err := json.Marshal(restoreManifest{Format: manifestFormat, Cluster: strconv.FormatUint(cluster, 16), Retained: retained})
	if err != nil {
		return "", err
	}
	if err := disk.WriteOwned(filepath.Join(d.Next(), manifestName), manifest, 0o600); err != nil {
		return "", err
	}
	if err := d.chownNext(); err != nil {
		return "", err
	}
	if err := disk.SyncDir(d.Path); err != nil {
		return "", err
	}
	state.EtcdCluster = cluster
	state.EtcdMember = member
	state.Started = true
	state.Member = true
	state.Starts++
	if disk.IsMissing(d.Member()) {
		retained = ""
	}
	return retained, d.SaveState(*state)
}

// chownNext makes the node's user the owner of the new data, if root has written it.
func (d Dir) chownNext() error {
	err := disk.InheritOwnerAll(d.Path, nextDir)
	if err == nil && d.WAL != "" {
		err = disk.InheritOwnerAll(d.WAL, nextWAL)
	}
	return err
}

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

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/problem"
)

// A restore replaces a node's data in three steps. A crash at any moment leaves either the
// complete old data or the complete new data:
//
//  1. The new data is written into etcd.next. A note that names its etcd
//     cluster is written last.
//  2. The commit (Order): state.json names that cluster as the node's own.
//  3. The old data is renamed, then the new. Each start finishes these renames,
//     or removes etcd.next if there was no commit.
const (
	nextDir  = "etcd.next"
	nextLog  = "wal.next" // in WALDir
	noteName = "restored.json"
)

const noteFormat = 1

// nextNote says what is in etcd.next.
type nextNote struct {
	Format  int    `json:"format"`       // noteFormat
	Cluster string `json:"etcd_cluster"` // the ID of its etcd cluster, in hexadecimal digits
	Kept    string `json:"kept"`         // the name under which the old data is kept
}

// A location identifies one of the directories that a restore renames.
type location int

const (
	dataLive location = iota
	dataNext
	dataKept
	logLive // the three log locations are used only if the log is in WALDir
	logNext
	logKept
)

type move struct{ from, to location }

// installing returns the renames that are still to do after the commit. etcd.next is renamed
// last, so the restore is unfinished while it exists. The function is pure.
func installing(there func(location) bool) (moves []move) {
	if !there(dataNext) {
		return nil
	}
	if there(logNext) {
		if there(logLive) {
			moves = append(moves, move{logLive, logKept})
		}
		moves = append(moves, move{logNext, logLive})
	}
	if there(dataLive) {
		moves = append(moves, move{dataLive, dataKept})
	}
	return append(moves, move{dataNext, dataLive})
}

func (d Dir) path(p location, kept string) string {
	switch p {
	case dataLive:
		return d.Member()
	case dataNext:
		return filepath.Join(d.Path, nextDir)
	case dataKept:
		return filepath.Join(d.Path, kept)
	case logLive:
		return d.Log()
	case logNext:
		return filepath.Join(d.WAL, nextLog)
	}
	return filepath.Join(d.WAL, kept)
}

// Install finishes a committed restore, and removes the files of an uncommitted one.
func (d Dir) Install(state bootstrap.State) error {
	next := d.path(dataNext, "")
	var note nextNote
	text, err := os.ReadFile(filepath.Join(next, noteName))
	if err == nil {
		err = json.Unmarshal(text, &note)
	}
	if err != nil || note.Cluster != strconv.FormatUint(state.EtcdCluster, 16) {
		return d.DiscardNext()
	}
	if note.Format > noteFormat {
		return &problem.Error{Err: embed.ErrVersion, Problem: problem.Problem{Code: "data-newer", What: "a newer version has begun to restore the data in " + d.Path,
			Why: fmt.Sprintf("its marker file has format %d, and this program supports %d", note.Format, noteFormat), Do: "start that version, so that it finishes the restore"}}
	}
	exists := func(p location) bool { return (p < logLive || d.WAL != "") && there(d.path(p, note.Kept)) }
	for _, m := range installing(exists) {
		from, to := d.path(m.from, note.Kept), d.path(m.to, note.Kept)
		if err := os.Rename(from, to); err != nil {
			return fmt.Errorf("put the restored data in place: %w", err)
		}
		if err := disk.SyncDir(filepath.Dir(to)); err != nil {
			return fmt.Errorf("put the restored data in place: %w", err)
		}
	}
	// The note is no longer needed, but does no harm if it stays.
	os.Remove(filepath.Join(d.path(dataLive, ""), noteName))
	return nil
}

// DiscardNext removes the new data of a restore that was never committed.
func (d Dir) DiscardNext() error {
	paths := []string{d.path(dataNext, "")}
	if d.WAL != "" {
		paths = append(paths, d.path(logNext, ""))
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

// NextLog is where a restore writes the log of the new data.
func (d Dir) NextLog() string {
	if d.WAL != "" {
		return d.path(logNext, "")
	}
	return filepath.Join(d.Next(), "member", logName)
}

// NextReady reports whether the new data of a restore is completely written.
func (d Dir) NextReady() bool { return there(filepath.Join(d.Next(), noteName)) }

// Order commits a restore: it makes the new data the node's own. cluster and member are the new etcd
// IDs. From then on the old data must not be used, and Install does the rest. Order returns the name
// under which the old data will be kept, or "" if there is none.
func (d Dir) Order(state *bootstrap.State, cluster, member uint64, now time.Time) (kept string, err error) {
	kept = d.unusedKept(state.EtcdCluster, now)
	note, err := json.Marshal(nextNote{Format: noteFormat, Cluster: strconv.FormatUint(cluster, 16), Kept: kept})
	if err != nil {
		return "", err
	}
	if err := disk.WriteOwned(filepath.Join(d.Next(), noteName), note, 0o600); err != nil {
		return "", err
	}
	if err := d.giveNext(); err != nil {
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
	if missing(d.Member()) {
		kept = ""
	}
	return kept, d.SaveState(*state)
}

// giveNext makes the node's user the owner of the new data, if root has written it.
func (d Dir) giveNext() error {
	err := disk.GiveAll(d.Path, nextDir)
	if err == nil && d.WAL != "" {
		err = disk.GiveAll(d.WAL, nextLog)
	}
	return err
}

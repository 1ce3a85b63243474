package memberdir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	bolterrors "go.etcd.io/bbolt/errors"
	"go.etcd.io/etcd/client/pkg/v3/fileutil"

	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/problem/field"
)

// Owner is the member that will run on a directory.
type Owner struct {
	Name  string
	Alone bool // the member is, or was, the only founder of its cluster
}

// Found describes directories on which a member can be started.
type Found struct {
	Version string // etcd's version, such as "3.7.0"; empty if there are no data yet
	Fresh   bool   // there are no data
	Unborn  bool   // uninitialized: left by a member that died in its first start
	Torn    bool   // the WAL ends with a partial write; see [Dir.RepairLog]
}

// Inspect reads the data without changing them, and refuses data on which owner must not start. If a running member
// uses the data, the error wraps embed.ErrDirInUse.
func Inspect(dir Dir, owner Owner) (found Found, err error) {
	hasLog, hasDB, err := findFiles(dir)
	switch {
	case err != nil:
		return found, err
	case !hasDB && !hasLog:
		return Found{Fresh: true}, nil
	case !hasDB:
		if log, err := readWAL(dir.WAL()); err == nil && log.isEmpty() { // killed in CreateLog, or right after
			return Found{Unborn: true}, nil
		}
		return found, missingDBError(dir)
	}
	db, err := readDB(dir.DB())
	if err != nil {
		return found, readError("the database", dir.DB(), err)
	}
	found.Version = db.clusterVersion
	if err := db.checkVersion(); err != nil {
		return found, err
	}
	if !hasLog {
		found.Fresh = true
		return found, db.checkWithoutWAL(dir)
	}
	log, err := readWAL(dir.WAL())
	if err != nil {
		return found, readError("the WAL in", dir.WAL(), err)
	}
	if err := db.checkName(dir, owner, log); err != nil {
		return found, err
	}
	found.Unborn = isUninitialized(db, log)
	if found.Unborn {
		return found, nil
	}
	if err := db.checkFounder(dir, owner, log); err != nil {
		return found, err
	}
	if err := db.checkIndex(log); err != nil {
		return found, err
	}
	if err := log.checkEnd(dir.WAL(), db); err != nil {
		return found, readError("the WAL in", dir.WAL(), err)
	}
	found.Torn = log.tornAt > 0
	return found, nil
}

// CheckVersion refuses data that the given version of etcd wrote, if that version is newer than this program's etcd.
func CheckVersion(version string) error { return (&dbInfo{clusterVersion: version}).checkVersion() }

// findFiles reports whether there is a WAL, and whether there is a database. An empty database file does not count: a
// process was killed just after it created the file.
func findFiles(dir Dir) (hasLog, hasDB bool, err error) {
	if hasLog, err = containsWAL(dir.WAL()); err == nil && !hasLog {
		err = checkWALLocation(dir)
	}
	if err != nil {
		return false, false, err
	}
	fi, err := os.Stat(dir.DB())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, false, readError("the database", dir.DB(), err)
	}
	return hasLog, err == nil && fi.Size() > 0, nil
}

func containsWAL(dir string) (bool, error) {
	names, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, readError("the WAL in", dir, err)
	}
	return slices.ContainsFunc(names, func(e fs.DirEntry) bool { return strings.HasSuffix(e.Name(), ".wal") }), nil
}

// checkWALLocation refuses a WALDir that was set after the member first started without one. Otherwise the WAL would
// seem lost and the data corrupt, and an operator might empty an intact directory.
func checkWALLocation(dir Dir) error {
	inside := Dir{Data: dir.Data}.WAL()
	if dir.Log == "" {
		return nil
	}
	if exists, err := containsWAL(inside); err != nil || !exists {
		return err
	}
	return problem.Refuse(failure.ErrConfig, "wal-dir", field.WALDir+" is "+dir.Log+", and the member's WAL is not there",
		"the member first started without "+field.WALDir+", and its WAL is still in "+inside,
		"unset "+field.WALDir)
}

func missingDBError(dir Dir) error {
	why := fmt.Sprintf("there is a WAL in %s, but no database at %s", dir.WAL(), dir.DB())
	if dir.Log == "" {
		return failure.Corrupt(why, nil)
	}
	return failure.CorruptWithAdvice(why, nil,
		"check that the disk of the data directory is mounted")
}

func missingWALError(dir Dir) error {
	return failure.CorruptWithAdvice(fmt.Sprintf("there is a database at %s, but no WAL in %s", dir.DB(), dir.WAL()), nil,
		"if the WAL has its own directory, set "+field.WALDir+" to it and check that its disk is mounted")
}

// readError returns the error for data that cannot be read. Only some causes mean that the data are corrupt.
func readError(what, path string, err error) error {
	switch {
	case errors.Is(err, bolterrors.ErrTimeout), errors.Is(err, fileutil.ErrLocked):
		if file, ok := errors.AsType[*fs.PathError](err); ok {
			path = file.Path // fuser does not look into a directory
		}
		return problem.RefuseCause(failure.ErrDirInUse, err, "dir-in-use", fmt.Sprintf("%s %s is in use", what, path), "another program has it open",
			"stop that program (find it with: fuser "+problem.ShellQuote(path)+"), then start again")
	case failure.IsResourceExhausted(err):
		return failure.ResourceExhausted(err)
	case errors.Is(err, fs.ErrPermission):
		return failure.NotWritable(filepath.Dir(path), err)
	}
	return failure.Corrupt(fmt.Sprintf("%s %s cannot be read: %v", what, path, err), err)
}

// isUninitialized reports whether a member was stopped or killed early in its first start: after it created its WAL,
// and before it wrote the founders into the WAL. etcd would start such a member without any voter, so it would never
// have a leader. The member cannot have sent a message: it has no entry, no term and no vote, and it has applied
// nothing.
func isUninitialized(db *dbInfo, log *walInfo) bool {
	return log.isEmpty() && db.applied == 0 && len(db.names) == 0
}

func (w *walInfo) isEmpty() bool { return w.clean && w.lastIndex == 0 && !w.voted }

// Directory is what a member directory holds, as Describe finds it.
type Directory struct {
	Log    bool // there is a WAL
	Unborn bool // the WAL has only its header: its member never sent a message

	ClusterID, MemberID uint64 // from the WAL's header; 0 if there is no WAL
	LastIndex, LastTerm uint64 // index and term of the WAL's last entry; an unreadable term is 0

	Members []Listed // the database's member list, with the WAL's later committed changes and new learners

	// The entries up to Committed are committed, and Members is no older than that entry.
	Committed uint64
	Marks     Marks // committed entries: the last ones, and those of [Marks.Brief]

	Last    Mark // the WAL's last entry, committed or not; zero if it cannot be read
	Applied Mark // the last entry in the database, without a Sum; above LastIndex if the WAL has lost its end
}

// Listed is one entry of the member list.
type Listed struct {
	ID      uint64
	Name    string
	Learner bool
}

// Describe reads a member's directories without changing them. No member may be running on them. If the WAL or the
// database is corrupt, the error wraps ErrDamaged, and the result has what Describe found in the WAL. If the WAL is not
// in WALDir, the error wraps ErrConfig. Other errors mean that the data cannot be read now.
func Describe(dir Dir) (Directory, error) {
	hasLog, hasDB, err := findFiles(dir)
	if err != nil || (!hasLog && !hasDB) {
		return Directory{}, err
	}
	if !hasLog {
		db, err := readDB(dir.DB())
		if err != nil {
			return Directory{}, readError("the database", dir.DB(), err)
		}
		return Directory{}, db.checkWithoutWAL(dir)
	}
	log, err := readWAL(dir.WAL())
	if err != nil {
		return Directory{}, readError("the WAL in", dir.WAL(), err)
	}
	d := Directory{Log: true, ClusterID: uint64(log.cluster), MemberID: uint64(log.member), LastIndex: log.lastIndex, LastTerm: log.lastTerm}
	d.Marks = log.marks.committed(log.commit)
	if n := len(log.marks); n > 0 {
		d.Last = log.marks[n-1]
	}
	if !hasDB {
		d.Unborn = log.isEmpty()
		return d, nil
	}
	db, err := readDB(dir.DB())
	if err != nil {
		return d, readError("the database", dir.DB(), err)
	}
	d.Unborn, d.Members = isUninitialized(db, log), db.members
	d.Applied = Mark{Index: db.applied, Term: db.term}
	d.Committed = min(max(log.commit, db.applied), log.lastIndex)
	d.Marks = log.marks.committed(d.Committed)
	if log.lastConfChange > db.applied {
		d.Committed = min(d.Committed, db.applied)
	}
	if err := log.checkEnd(dir.WAL(), db); err != nil {
		return d, readError("the WAL in", dir.WAL(), err)
	}
	if d.Members, err = currentMembers(dir.WAL(), db, log); err != nil {
		return d, readError("the WAL in", dir.WAL(), err)
	}
	return d, nil
}

package memberdir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/problem"
)

// Dir is where a member keeps its files.
type Dir struct {
	Data string // holds the database, and also the WAL if Log is empty
	Log  string // a directory for the WAL; may be empty
}

// WAL returns the directory of the WAL. etcd replaces the directory that it is given, which would break a mount point
// and our lock. So etcd gets a subdirectory.
func (d Dir) WAL() string {
	if d.Log != "" {
		return filepath.Join(d.Log, "wal")
	}
	return filepath.Join(d.Data, "member", "wal")
}

// DB is the file of the database.
func (d Dir) DB() string { return filepath.Join(d.Data, "member", "snap", "db") }

// HasLog reports whether at least one WAL file exists.
func (d Dir) HasLog() (bool, error) { return containsWAL(d.WAL()) }

// Misplaced returns the path of the WAL or of the database if it is missing, and "" if both exist.
func (d Dir) Misplaced() string {
	if exists, err := d.HasLog(); err == nil && !exists {
		return d.WAL()
	}
	if _, err := os.Stat(d.DB()); errors.Is(err, fs.ErrNotExist) {
		return d.DB()
	}
	return ""
}

// Clear removes the WAL and the database. It is for a member that died in its first start, which [Inspect] reports as
// Unborn.
func (d Dir) Clear() error {
	for _, path := range []string{d.WAL(), filepath.Join(d.Data, "member")} {
		if err := os.RemoveAll(path); err != nil {
			return failure.DirError(path, err)
		}
	}
	return nil
}

// CreateLog makes a WAL with only a header, which holds the member ID and the cluster ID.
func (d Dir) CreateLog(member, cluster uint64) error {
	head, err := proto.Marshal(&pb.Metadata{NodeID: &member, ClusterID: &cluster})
	if err != nil {
		return fmt.Errorf("encode the WAL header: %w", err)
	}
	w, err := wal.Create(nil, d.WAL(), head)
	if err != nil {
		return failure.DirError(d.WAL(), err)
	}
	if err := w.Close(); err != nil {
		return failure.DirError(d.WAL(), err)
	}
	return nil
}

// CheckID refuses the data of a member with another raft ID.
func (d Dir) CheckID(id uint64) error {
	log, err := readWAL(d.WAL())
	if err != nil {
		return readError("the WAL in", d.WAL(), err)
	}
	if uint64(log.member) == id {
		return nil
	}
	return problem.Refuse(failure.ErrOtherMember, "other-raft-id", fmt.Sprintf("the directory %s belongs to another member", d.Data),
		fmt.Sprintf("it holds the data of raft ID %s, but this member has ID %x", log.member, id), "give this member its own directory")
}

// FreeBytes returns how much this user may still write on the disk of path. If path does not exist, FreeBytes measures
// its parent directory.
func FreeBytes(path string) (int64, error) {
	free, err := disk.FreeSpace(path)
	if errors.Is(err, fs.ErrNotExist) {
		free, err = disk.FreeSpace(filepath.Dir(path))
	}
	return free.Bytes, err
}

package memberdir

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// Remains are a whole database, and those entries of its damaged log that continue it without a gap.
type Remains struct {
	Index, Term uint64   // of the last entry that is left
	Members     []Listed // the member list in the database

	member               uint64 // the log's owner; 0 if that is unreadable
	applied, appliedTerm uint64
	entries              []*raftpb.Entry
}

// Salvage returns what is left of a stopped member's data, if the database is whole and the log is damaged. Otherwise
// it returns nil. It reads the whole log, and changes nothing.
func (k Kept) Salvage() (*Remains, error) {
	path := Dir{Data: k.Dir}.DB()
	db, err := readDB(path)
	if err != nil {
		return nil, unreadable("the database", path, err)
	}
	log, damaged, err := readAround(k.log(), db.applied)
	if err != nil || !damaged || db.applied == 0 {
		return nil, err
	}
	r := &Remains{Index: db.applied, Term: db.term, Members: db.members, member: log.Member, applied: db.applied, appliedTerm: db.term}
	for _, e := range log.Entries {
		if continues := e.GetIndex() == r.Index+1 && e.GetTerm() >= r.Term; !continues {
			break
		}
		r.entries = append(r.entries, e)
		r.Index, r.Term = e.GetIndex(), e.GetTerm()
	}
	return r, nil
}

// readAround reads each segment of a log as far as it can be read, and keeps the entries after the index applied.
func readAround(dir string, applied uint64) (t Tail, damaged bool, err error) {
	t = Tail{applied: applied, votes: map[uint64]uint64{}}
	names, err := segments(dir)
	if err != nil {
		return t, false, err
	}
	var owner uint64
	for i, name := range names {
		t.Member = 0
		err := t.read(filepath.Join(dir, name))
		if file, ok := errors.AsType[*os.PathError](err); ok && file.Op == "open" { // a lack of rights or descriptors is no damage
			return t, false, err
		}
		tornWrite := errors.Is(err, io.ErrUnexpectedEOF) && i == len(names)-1 // etcd repairs that
		if t.Member == 0 || (err != nil && !tornWrite) {
			damaged = true
		}
		owner = max(owner, t.Member)
	}
	t.Member = owner
	return t, damaged || t.Index < applied, nil
}

// appliedTerm returns the term of the last log entry that the database has applied.
func appliedTerm(tx *bolt.Tx) uint64 {
	if b := tx.Bucket(schema.Meta.Name()); b != nil {
		if v := b.Get(schema.MetaTermKeyName); len(v) == 8 {
			return binary.BigEndian.Uint64(v)
		}
	}
	return 0
}

// copyTo copies the database of k. If any entries are left, it writes a new log with them.
func (r *Remains) copyTo(ctx context.Context, k Kept, to Dir) error {
	size, err := k.Size()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(to.DB()), 0o700); err != nil {
		return err
	}
	if err := copyFile(ctx, Dir{Data: k.Dir}.DB(), to.DB(), size); err != nil {
		return fmt.Errorf("copy the database: %w", err)
	}
	if len(r.entries) == 0 {
		return nil
	}
	if err := r.writeLog(to.WAL()); err != nil {
		return fmt.Errorf("write the salvaged WAL: %w", err)
	}
	return nil
}

// writeLog writes a log that begins with a snapshot record for the database. It serves only for the replay, so any
// cluster ID will do.
func (r *Remains) writeLog(dir string) error {
	head, err := proto.Marshal(&pb.Metadata{NodeID: &r.member, ClusterID: new(uint64(1))})
	if err != nil {
		return err
	}
	members := &raftpb.ConfState{AutoLeave: new(false)}
	for _, m := range r.Members {
		if m.Learner {
			members.Learners = append(members.Learners, m.ID)
		} else {
			members.Voters = append(members.Voters, m.ID)
		}
	}
	w, err := wal.Create(strictLogger(), dir, head)
	if err != nil {
		return err
	}
	err = w.SaveSnapshot(&walpb.Snapshot{Index: &r.applied, Term: &r.appliedTerm, ConfState: members})
	if err == nil {
		err = w.Save(&raftpb.HardState{Term: &r.Term, Commit: &r.Index}, r.entries)
	}
	return errors.Join(err, w.Close())
}

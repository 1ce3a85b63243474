package memberdir

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// Remains are an intact database, and those entries of its corrupt WAL that continue it without a gap.
type Remains struct {
	Index, Term uint64   // of the last entry that is left
	Members     []Listed // the member list in the database

	// TailOnly reports that the WAL is intact up to some point in its last segment, and shows no completed write after
	// that point. A power cut can cause such corruption.
	TailOnly bool

	member               uint64 // the WAL's owner; 0 if that is unreadable
	applied, appliedTerm uint64
	entries              []*raftpb.Entry
}

// SoleMember reports whether the member with that name is the only one, in the database and in the salvaged entries.
func (r *Remains) SoleMember(name string) bool {
	onlyListed := len(r.Members) == 1 && r.Members[0].Name == name
	return onlyListed && !slices.ContainsFunc(r.entries, changesMembership)
}

// changesMembership reports whether an entry may add or remove a member.
func changesMembership(e *raftpb.Entry) bool {
	if e.GetType() == raftpb.EntryNormal {
		return false
	}
	var change raftpb.ConfChange
	err := proto.Unmarshal(e.GetData(), &change)
	return err != nil || change.GetType() != raftpb.ConfChangeUpdateNode
}

// Salvage returns what is left of a stopped member's data, if the database is intact and the WAL is corrupt or missing.
// Otherwise it returns nil. It reads the whole WAL, and changes nothing.
func (r Retained) Salvage() (*Remains, error) {
	path := Dir{Data: r.Dir}.DB()
	db, err := readDB(path)
	if err != nil {
		return nil, readError("the database", path, err)
	}
	log, corruption, err := scanWAL(r.walDir(), db.applied)
	if err == nil && corruption == walIntact {
		if last, err := readWAL(r.walDir()); err == nil && errors.Is(last.checkEnd(r.walDir(), db), errHole) {
			corruption = walCorrupt
		}
	}
	if err != nil || corruption == walIntact || db.applied == 0 {
		return nil, err
	}
	remains := &Remains{Index: db.applied, Term: db.term, Members: db.members, member: log.Member, applied: db.applied, appliedTerm: db.term}
	remains.TailOnly = corruption == walTailCorrupt
	for _, e := range log.Entries {
		if continues := e.GetIndex() == remains.Index+1 && e.GetTerm() >= remains.Term; !continues {
			break
		}
		remains.entries = append(remains.entries, e)
		remains.Index, remains.Term = e.GetIndex(), e.GetTerm()
	}
	return remains, nil
}

// appliedTerm returns the term of the last WAL entry that the database has applied.
func appliedTerm(tx *bolt.Tx) uint64 {
	if b := tx.Bucket(schema.Meta.Name()); b != nil {
		if v := b.Get(schema.MetaTermKeyName); len(v) == 8 {
			return binary.BigEndian.Uint64(v)
		}
	}
	return 0
}

// copyTo copies the database of k. If any entries are left, it writes a new WAL with them.
func (r *Remains) copyTo(ctx context.Context, k Retained, to Dir) error {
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
	if err := r.writeWAL(to.WAL()); err != nil {
		return fmt.Errorf("write the salvaged WAL: %w", err)
	}
	return nil
}

// writeWAL writes a WAL that begins with a snapshot record for the database. It serves only for the replay, so any
// cluster ID will do.
func (r *Remains) writeWAL(dir string) error {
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

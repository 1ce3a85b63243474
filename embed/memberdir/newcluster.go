package memberdir

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/embed/internal/boltfile"
	"github.com/quorate/quorate/internal/disk"
)

// minPlausibleTime is in the past, so a clock that shows an earlier time is wrong.
var minPlausibleTime = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// revisionsPerSecond is more revisions than any etcd writes in a second.
const revisionsPerSecond = 1 << 20

// NextRevision returns the revision at which a restored cluster continues. known is the highest revision that any
// client has seen. The result follows the clock, so two separate restores of the same data give different revisions. If
// the clock is wrong, the result is a revision far above the parameter known.
func NextRevision(known int64, now time.Time) int64 {
	if rev := now.Unix() * revisionsPerSecond; !now.Before(minPlausibleTime) && rev > known+revisionsPerSecond {
		return rev
	}
	return known + 1<<40
}

// Founder is the one member of a new cluster.
type Founder struct{ Name, PeerURL, Token string }

// NewCluster turns the database in the directory data into a new cluster whose only member is f. No member may be
// running on that database. The cluster continues at revision rev; watches from older revisions get a compaction error.
// All leases and their keys are deleted, except those that hold the deduplication IDs of queues and topics, or the rows
// of tables. If rev is 0, revisions and leases are unchanged.
//
// The WAL is created in the directory named by log. The caller must move it to the member's WAL directory before the
// start.
//
// The cluster and the member get new IDs, whatever f says: with the old IDs, etcd would replay an old WAL over the
// data.
func NewCluster(data string, f Founder, log string, rev int64) (clusterID, memberID uint64, err error) {
	defer func() {
		if p := recover(); p != nil { // etcd reports some errors by a panic of its logger
			err = fmt.Errorf("create a cluster from %s: %v", data, p)
		}
	}()
	path := Dir{Data: data}.DB()
	self, cluster, err := newIdentity(f)
	if err != nil {
		return 0, 0, err
	}
	err = updateDB(path, func(tx *bolt.Tx) error {
		if err := resetMembership(tx, self); err != nil || rev == 0 {
			return err
		}
		return dropLeased(tx, rev)
	})
	if err != nil {
		return 0, 0, fmt.Errorf("create a cluster from %s: %w", path, err)
	}
	if err := createBootstrapWAL(log, self, cluster); err != nil {
		return 0, 0, fmt.Errorf("create the WAL %s: %w", log, err)
	}
	for dir := filepath.Dir(path); ; dir = filepath.Dir(dir) {
		if err := disk.SyncDir(dir); err != nil || dir == filepath.Clean(data) {
			return uint64(cluster), uint64(self.ID), err
		}
	}
}

func updateDB(path string, update func(*bolt.Tx) error) error {
	db, err := bolt.Open(path, 0o600, &bolt.Options{Timeout: time.Second, NoFreelistSync: true, MmapFlags: boltfile.Populate})
	if err != nil {
		return fmt.Errorf("open database: %w", err)
	}
	return errors.Join(db.Update(update), db.Close())
}

// newIdentity returns this member and the ID of a new cluster.
func newIdentity(c Founder) (*membership.Member, types.ID, error) {
	urls, err := types.NewURLsMap(c.Name + "=" + c.PeerURL)
	if err != nil {
		return nil, 0, fmt.Errorf("parse peer URL: %w", err)
	}
	cl, err := membership.NewClusterFromURLsMap(strictLogger(), c.Token+"/"+rand.Text(), urls)
	if err != nil {
		return nil, 0, fmt.Errorf("compute the cluster's ID: %w", err)
	}
	return cl.MemberByName(c.Name), cl.ID(), nil
}

// strictLogger returns a logger that panics where etcd's own logger would end the process.
func strictLogger() *zap.Logger {
	return zap.New(zapcore.NewNopCore(), zap.WithFatalHook(zapcore.WriteThenPanic))
}

const bootstrapIndex, bootstrapTerm = 1, 1 // index and term of the entry that adds the member

// resetMembership makes self the only entry of the member list, and deletes the old cluster's state, such as its alarms
// and removed members. The cluster's version is kept, because without it no member could join.
func resetMembership(tx *bolt.Tx, self *membership.Member) error {
	for _, name := range [][]byte{schema.Members.Name(), schema.MembersRemoved.Name(), schema.Alarm.Name()} {
		if err := tx.DeleteBucket(name); err != nil && tx.Bucket(name) != nil {
			return err
		}
		if _, err := tx.CreateBucket(name); err != nil {
			return err
		}
	}
	memberJSON, err := json.Marshal(self)
	if err != nil {
		return err
	}
	if err := tx.Bucket(schema.Members.Name()).Put(schema.BackendMemberKey(self.ID), memberJSON); err != nil {
		return err
	}
	if b := tx.Bucket(schema.Cluster.Name()); b != nil {
		if err := b.Delete(schema.ClusterDowngradeKeyName); err != nil {
			return err
		}
	}
	meta := tx.Bucket(schema.Meta.Name())
	return errors.Join(
		meta.Put(schema.MetaConsistentIndexKeyName, binary.BigEndian.AppendUint64(nil, bootstrapIndex)),
		meta.Put(schema.MetaTermKeyName, binary.BigEndian.AppendUint64(nil, bootstrapTerm)),
		meta.Delete(schema.MetaConfStateName),
	)
}

// createBootstrapWAL writes a WAL that adds the member. The WAL begins with a snapshot record. Without that record, a
// member that joins later would get the WAL from its first entry instead of the database.
func createBootstrapWAL(dir string, self *membership.Member, cluster types.ID) error {
	id := uint64(self.ID)
	memberJSON, err := json.Marshal(self)
	if err != nil {
		return err
	}
	change, err := proto.Marshal(&raftpb.ConfChange{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: &id, Context: memberJSON})
	if err != nil {
		return err
	}
	head, err := proto.Marshal(&pb.Metadata{NodeID: &id, ClusterID: new(uint64(cluster))})
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return err
	}
	w, err := wal.Create(strictLogger(), dir, head)
	if err != nil {
		return err
	}
	index := new(uint64(bootstrapIndex))
	term := new(uint64(bootstrapTerm))
	err = w.Save(&raftpb.HardState{Term: term, Vote: &id, Commit: index},
		[]*raftpb.Entry{{Type: raftpb.EntryConfChange.Enum(), Term: term, Index: index, Data: change}})
	if err == nil {
		err = w.SaveSnapshot(&walpb.Snapshot{Index: index, Term: term, ConfState: &raftpb.ConfState{Voters: []uint64{id}}})
	}
	return errors.Join(err, w.Close())
}

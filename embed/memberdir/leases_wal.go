package memberdir

import (
	"bytes"
	"fmt"
	"path/filepath"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// replayWAL updates l with the WAL entries whose index is above applied. It cannot know which branch of a transaction
// ran, so it counts the puts of all branches and ignores their deletions. So a free key may count as held, but a held
// key never counts as free. Uncommitted entries count too.
func (l *leaseState) replayWAL(dir string, applied uint64) error {
	names, err := listSegments(dir)
	if err != nil {
		return err
	}
	names = names[findSegment(names, applied+1):]
	end := uint64(0)
	err = eachSegment(dir, names, func(path string) error {
		last, err := l.replaySegment(path, applied)
		end = max(end, last)
		return err
	})
	if err != nil {
		return err
	}
	if end < applied || firstIndex(names[0]) > applied+1 {
		return fmt.Errorf("read WAL: it ends at entry %d and begins at %d, and the database has entry %d", end, firstIndex(names[0]), applied)
	}
	last, err := readWAL(dir)
	if err != nil {
		return err
	}
	return last.findHole() // on a member with peers it may be a false alarm, which only prolongs a wait
}

// replaySegment returns the index of the last entry or snapshot.
func (l *leaseState) replaySegment(path string, applied uint64) (last uint64, err error) {
	last = indexBefore(filepath.Base(path))
	_, err = readRecords(path, func(record proto.Message) error {
		switch r := record.(type) {
		case *walpb.Snapshot:
			last = max(last, r.GetIndex())
		case *raftpb.Entry:
			last = r.GetIndex()
			if last <= applied || r.GetType() != raftpb.EntryNormal || len(r.Data) == 0 {
				return nil
			}
			var request pb.InternalRaftRequest
			if err := proto.Unmarshal(r.Data, &request); err != nil {
				return fmt.Errorf("decode request %d: %w", last, err)
			}
			l.apply(&request)
		}
		return nil
	})
	return last, err
}

// apply applies a request's effect on leases and selected keys.
func (l *leaseState) apply(r *pb.InternalRaftRequest) {
	l.revision++ // an upper bound: not every request makes a revision
	switch {
	case r.LeaseGrant != nil:
		l.ttl[r.LeaseGrant.ID] = r.LeaseGrant.TTL
	case r.LeaseRevoke != nil:
		delete(l.ttl, r.LeaseRevoke.ID)
	case r.Put != nil:
		if !r.Put.IgnoreLease {
			delete(l.keys, string(r.Put.Key))
		}
		l.applyPut(r.Put)
	case r.DeleteRange != nil:
		for key := range l.keys {
			if inRange([]byte(key), r.DeleteRange.Key, r.DeleteRange.RangeEnd) {
				delete(l.keys, key)
			}
		}
	case r.Txn != nil:
		l.applyPossiblePuts(r.Txn)
	}
}

func (l *leaseState) applyPut(r *pb.PutRequest) {
	if r.Lease != 0 && l.selects(r.Key, r.Lease) {
		l.keys[string(r.Key)] = append(l.keys[string(r.Key)], r.Lease)
	}
}

func (l *leaseState) applyPossiblePuts(t *pb.TxnRequest) {
	for _, ops := range [][]*pb.RequestOp{t.Success, t.Failure} {
		for _, op := range ops {
			if p := op.GetRequestPut(); p != nil {
				l.applyPut(p)
			}
			if t := op.GetRequestTxn(); t != nil {
				l.applyPossiblePuts(t)
			}
		}
	}
}

// inRange reports whether k is in the etcd range from key to end.
func inRange(k, key, end []byte) bool {
	switch {
	case len(end) == 0:
		return bytes.Equal(k, key)
	case len(end) == 1 && end[0] == 0:
		return bytes.Compare(k, key) >= 0
	}
	return bytes.Compare(k, key) >= 0 && bytes.Compare(k, end) < 0
}

package memberdir

import (
	"encoding/binary"
	"errors"
	"fmt"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/internal/problem"
)

// SnapshotKeys returns those keys of a snapshot for which wanted is true: the permanent ones with their values, and the
// names of those on leases. The parameter at is the revision to read; 0 means the latest. Errors wrap embed.ErrSnapshot,
// including the error for a revision that the file does not have.
func SnapshotKeys(path string, at int64, wanted func(key string) bool) (keys map[string]string, leased map[string]bool, err error) {
	keys, leased = map[string]string{}, map[string]bool{}
	var oldest, newest int64
	err = viewDB(path, func(tx *bolt.Tx) error {
		all := tx.Bucket(schema.Key.Name())
		meta := tx.Bucket(schema.Meta.Name())
		if all == nil || meta == nil {
			return errors.New("it is not an etcd database")
		}
		newest = maxRevision(tx)
		if rev := meta.Get(schema.ScheduledCompactKeyName); len(rev) >= 8 {
			oldest = int64(binary.BigEndian.Uint64(rev))
		}
		c := all.Cursor()
		for rev, v := c.First(); rev != nil && (at == 0 || int64(binary.BigEndian.Uint64(rev)) <= at); rev, v = c.Next() {
			var kv mvccpb.KeyValue
			if err := proto.Unmarshal(v, &kv); err != nil {
				return err
			}
			switch key := string(kv.Key); {
			case !wanted(key):
			case mvcc.IsTombstone(rev):
				delete(keys, key)
				delete(leased, key)
			case kv.Lease != 0:
				delete(keys, key)
				leased[key] = true
			default:
				delete(leased, key)
				keys[key] = string(kv.Value)
			}
		}
		return nil
	})
	switch {
	case failure.IsResourceExhausted(err):
		return nil, nil, unreadableSnapshotError(path, err)
	case err != nil:
		return nil, nil, corruptSnapshotError(path, err.Error(), err)
	case at != 0 && (at < oldest || at > newest):
		return nil, nil, problem.Refuse(failure.ErrSnapshot, "snapshot-revision", fmt.Sprintf("the snapshot %s does not have revision %d", path, at),
			fmt.Sprintf("it has the revisions from %d to %d", max(oldest, 1), newest), "name one of these, or leave @ and the number out")
	}
	return keys, leased, nil
}

// SnapshotMembers returns the IDs of the members that the cluster of a snapshot had.
func SnapshotMembers(path string) (ids []uint64, err error) {
	db := dbInfo{names: map[string]string{}}
	if err := viewDB(path, db.read); err != nil {
		return nil, corruptSnapshotError(path, err.Error(), err)
	}
	for _, m := range db.members {
		ids = append(ids, m.ID)
	}
	return ids, nil
}

package memberdir

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/internal/keyrange"
	"github.com/quorate/quorate/internal/problem"
)

// SnapshotKeys returns what [ScanSnapshot] visits: the permanent keys with their values, and the names of those on leases.
func SnapshotKeys(path string, at int64, wanted func(key string) bool) (keys map[string]string, leased map[string]bool, err error) {
	keys, leased = map[string]string{}, map[string]bool{}
	return keys, leased, ScanSnapshot(path, at, wanted, func(kvs []*mvccpb.KeyValue) bool {
		for _, kv := range kvs {
			if kv.Lease != 0 {
				leased[string(kv.Key)] = true
			} else {
				keys[string(kv.Key)] = string(kv.Value)
			}
		}
		return true
	})
}

// ScanSnapshot visits those keys of a snapshot for which wanted is true, in order, and with one value in memory at a time.
// The parameter at is the revision to read; 0 means the latest. Errors wrap embed.ErrSnapshot, including the error for a
// revision that the file does not have.
func ScanSnapshot(path string, at int64, wanted func(key string) bool, visit keyrange.Visitor) error {
	var oldest, newest int64
	err := viewDB(path, func(tx *bolt.Tx) error {
		all := tx.Bucket(schema.Key.Name())
		meta := tx.Bucket(schema.Meta.Name())
		if all == nil || meta == nil {
			return errors.New("it is not an etcd database")
		}
		newest = maxRevision(tx)
		if rev := meta.Get(schema.ScheduledCompactKeyName); len(rev) >= 8 {
			oldest = int64(binary.BigEndian.Uint64(rev))
		}
		records := map[string][]byte{} // they point into the mapped file
		c := all.Cursor()
		for rev, v := c.First(); rev != nil && (at == 0 || int64(binary.BigEndian.Uint64(rev)) <= at); rev, v = c.Next() {
			key, _, err := keyAndLease(v)
			switch {
			case err != nil:
				return err
			case len(key) == 0 || !wanted(string(key)): // etcdutl's --bump-revision leaves a record without a key
			case mvcc.IsTombstone(rev):
				delete(records, string(key))
			default:
				records[string(key)] = v
			}
		}
		for _, key := range slices.Sorted(maps.Keys(records)) {
			kv := new(mvccpb.KeyValue)
			if err := proto.Unmarshal(records[key], kv); err != nil || !visit([]*mvccpb.KeyValue{kv}) {
				return err
			}
		}
		return nil
	})
	switch {
	case failure.IsResourceExhausted(err):
		return unreadableSnapshotError(path, err)
	case err != nil:
		return corruptSnapshotError(path, err.Error(), err)
	case at != 0 && (at < oldest || at > newest):
		return problem.Refuse(failure.ErrSnapshot, "snapshot-revision", fmt.Sprintf("the snapshot %s does not have revision %d", path, at),
			fmt.Sprintf("it has the revisions from %d to %d", max(oldest, 1), newest), "name one of these, or leave @ and the number out")
	}
	return nil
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

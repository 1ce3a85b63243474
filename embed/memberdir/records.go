package memberdir

import (
	"bytes"
	"errors"
	"io/fs"
	"maps"
	"slices"

	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// Records holds the last record of each key. That of a deleted key has the version 0.
type Records map[string]*mvccpb.KeyValue

// ReadRecords reads the selected keys from the database in d, on which no member may be running.
func (d Dir) ReadRecords(selects func(key string) bool) (Records, error) {
	all := Records{}
	return all, viewDB(d.DB(), func(tx *bolt.Tx) error {
		keys := tx.Bucket(schema.Key.Name())
		if keys == nil {
			return nil
		}
		return keys.ForEach(func(_, v []byte) error { return all.add(v, selects, true) })
	})
}

// add decodes a record of the database, if its key is selected. It replaces an earlier one only if isNewer is set.
func (all Records) add(record []byte, selects func(key string) bool, isNewer bool) error {
	key, _, err := keyAndLease(record)
	if err != nil || !selects(string(key)) {
		return err
	}
	if !isNewer && all[string(key)] != nil {
		return nil
	}
	kv := new(mvccpb.KeyValue)
	if err := proto.Unmarshal(record, kv); err != nil {
		return err
	}
	all[string(key)] = kv
	return nil
}

// ReadRecords reads the selected keys from the database and the WAL of a stopped member, as far as they are readable.
// It returns an error if the database has an unreadable part that may be newer than the data in snapshot. That is nil
// if there is no snapshot of all data.
func (r Retained) ReadRecords(selects func(key string) bool, snapshot *Dir) (Records, error) {
	d := Dir{Data: r.Dir}
	all, err := d.ReadRecords(selects)
	if errors.Is(err, fs.ErrNotExist) {
		return all, nil
	}
	if err != nil {
		if newest, isComplete := d.readSince(snapshot, selects); isComplete {
			all, err = newest, nil
		} else {
			maps.Copy(all, newest)
		}
	}
	var applied uint64
	if dbErr := viewDB(d.DB(), func(tx *bolt.Tx) error { applied = appliedIndex(tx); return nil }); dbErr != nil {
		err = dbErr
	}
	// A corrupt WAL hides little, since a member commits revocations and secret marks to its database within a second.
	_ = EachEntry(r.walDir(), applied, func(e *raftpb.Entry) {
		var request pb.InternalRaftRequest
		if e.GetType() == raftpb.EntryNormal && proto.Unmarshal(e.Data, &request) == nil {
			all.applyPuts(request.Put, request.Txn, selects)
		}
	})
	return all, err
}

// readSince reads the database backwards, up to an unreadable part, or to a record that snapshot has too. It is complete
// in the second case, since both share the history before that record.
func (d Dir) readSince(snapshot *Dir, selects func(key string) bool) (all Records, isComplete bool) {
	all = Records{}
	read := func(isShared func(rev, record []byte) bool) error {
		return viewDB(d.DB(), func(tx *bolt.Tx) error {
			c := tx.Bucket(schema.Key.Name()).Cursor()
			for rev, v := c.Last(); rev != nil && !isComplete; rev, v = c.Prev() {
				if err := all.add(v, selects, false); err != nil {
					return err
				}
				isComplete = isShared(rev, v)
			}
			return nil
		})
	}
	if snapshot == nil {
		_ = read(func(_, _ []byte) bool { return false })
		return all, false
	}
	_ = viewDB(snapshot.DB(), func(tx *bolt.Tx) error {
		keys := tx.Bucket(schema.Key.Name())
		return read(func(rev, record []byte) bool { return len(record) > 0 && bytes.Equal(keys.Get(rev), record) })
	})
	return all, isComplete
}

// applyPuts counts the puts of a WAL entry in all branches, committed or not, and ignores deletions. So a version may be
// too high, but never too low.
func (all Records) applyPuts(put *pb.PutRequest, txn *pb.TxnRequest, selects func(key string) bool) {
	if key := string(put.GetKey()); put != nil && selects(key) {
		all[key] = &mvccpb.KeyValue{Key: put.Key, Value: put.Value, Version: all[key].GetVersion() + 1}
	}
	for _, op := range slices.Concat(txn.GetSuccess(), txn.GetFailure()) {
		all.applyPuts(op.GetRequestPut(), op.GetRequestTxn(), selects)
	}
}

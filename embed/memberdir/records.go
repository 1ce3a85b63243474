package memberdir

import (
	"bytes"
	"cmp"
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
		return keys.ForEach(func(_, v []byte) error { return all.add(v, selects) })
	})
}

// add decodes a record of the database, and stores it if its key is selected.
func (all Records) add(record []byte, selects func(key string) bool) error {
	key, _, err := keyAndLease(record)
	if err != nil || !selects(string(key)) {
		return err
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
	if err != nil { // the newest records may lie beyond the unreadable part
		newest := Records{}
		if newest.addSince(d, snapshot, selects) == nil {
			return newest, newest.addWAL(r, selects)
		}
		maps.Copy(all, newest)
	}
	return all, cmp.Or(all.addWAL(r, selects), err)
}

var errNoSharedRecord = errors.New("the database and the snapshot have no record in common")

// addSince adds the records of d that are newer than snapshot. After an error, it has added the readable ones.
func (all Records) addSince(d Dir, snapshot *Dir, selects func(key string) bool) error {
	if snapshot == nil {
		return all.addBackwards(d, nil, selects)
	}
	return viewDB(snapshot.DB(), func(tx *bolt.Tx) error { return all.addBackwards(d, tx.Bucket(schema.Key.Name()), selects) })
}

// addBackwards reads the database of d from its end. It returns nil at the first record that shared has too, since both
// have the same history before that record. shared may be nil.
func (all Records) addBackwards(d Dir, shared *bolt.Bucket, selects func(key string) bool) error {
	isNewest := func(key string) bool { return selects(key) && all[key] == nil }
	return viewDB(d.DB(), func(tx *bolt.Tx) error {
		c := tx.Bucket(schema.Key.Name()).Cursor()
		for rev, record := c.Last(); rev != nil; rev, record = c.Prev() {
			if err := all.add(record, isNewest); err != nil {
				return err
			}
			if shared != nil && len(record) > 0 && bytes.Equal(shared.Get(rev), record) {
				return nil
			}
		}
		return errNoSharedRecord
	})
}

// addWAL adds the puts that the database has not applied. If its applied index is unreadable, addWAL adds those of the
// whole WAL, and returns that error.
func (all Records) addWAL(r Retained, selects func(key string) bool) error {
	var applied uint64
	err := viewDB(Dir{Data: r.Dir}.DB(), func(tx *bolt.Tx) error { applied = appliedIndex(tx); return nil })
	// A corrupt WAL is no error: it hides little, since a member commits revocations and secret marks to its database
	// within a second.
	_ = EachEntry(r.walDir(), applied, func(e *raftpb.Entry) {
		var request pb.InternalRaftRequest
		if e.GetType() == raftpb.EntryNormal && proto.Unmarshal(e.Data, &request) == nil {
			all.applyPuts(request.Put, request.Txn, selects)
		}
	})
	return err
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

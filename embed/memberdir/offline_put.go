package memberdir

import (
	"cmp"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"google.golang.org/protobuf/proto"
)

// An offlinePut is a put into a database on which no member runs.
type offlinePut struct {
	key   string
	value []byte
	at    mvcc.Revision // above all earlier ones
}

// putOffline writes the records that etcd would write for these puts. Every offline put into existing data must use it.
//
// A record must continue its key's create revision and version. At a start, etcd's index takes both from the first
// record that it finds, and counts the others. A member that joins after a compaction finds only the last record. If the
// two disagree, the members store different bytes at the key's next put.
func putOffline(keys *bolt.Bucket, puts []offlinePut) error {
	type generation struct{ created, version int64 } // zero if the key does not exist
	index := map[string]generation{}
	for _, p := range puts {
		index[p.key] = generation{}
	}
	err := keys.ForEach(func(rev, record []byte) error {
		key, _, err := keyAndLease(record)
		g, isPut := index[string(key)]
		switch {
		case !isPut:
		case mvcc.IsTombstone(rev):
			index[string(key)] = generation{}
		case g.version > 0:
			index[string(key)] = generation{g.created, g.version + 1}
		default:
			var first mvccpb.KeyValue
			err = proto.Unmarshal(record, &first)
			index[string(key)] = generation{first.CreateRevision, first.Version}
		}
		return err
	})
	if err != nil {
		return err
	}
	for _, p := range puts {
		g := generation{cmp.Or(index[p.key].created, p.at.Main), index[p.key].version + 1}
		index[p.key] = g
		record, err := proto.Marshal(&mvccpb.KeyValue{Key: []byte(p.key), Value: p.value, CreateRevision: g.created, ModRevision: p.at.Main, Version: g.version})
		if err == nil {
			err = keys.Put(mvcc.RevToBytes(p.at, mvcc.NewRevBytes()), record)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

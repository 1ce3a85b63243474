package memberdir

import (
	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
)

// A Raise increases the version of a key, and gives it a value.
type Raise struct {
	Key   string
	Value []byte
	By    int64
}

// maxRaise bounds the puts for one key, since a corrupt record may have any version.
const maxRaise = 100_000

// RaiseKeys writes each version of the keys, because etcd's index counts records. No member may be running.
func (d Dir) RaiseKeys(raises ...Raise) error {
	if len(raises) == 0 {
		return nil
	}
	return updateDB(d.DB(), func(tx *bolt.Tx) error {
		var puts []offlinePut
		rev := maxRevision(tx)
		for _, r := range raises {
			for range min(r.By, maxRaise) {
				rev++
				puts = append(puts, offlinePut{key: r.Key, value: r.Value, at: mvcc.Revision{Main: rev}})
			}
		}
		return putOffline(tx.Bucket(schema.Key.Name()), puts)
	})
}

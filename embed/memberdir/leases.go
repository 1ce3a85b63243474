package memberdir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"time"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// AtRest holds facts from the data of a stopped member.
type AtRest struct {
	Revision int64         // no client has seen a higher revision
	Held     time.Duration // the longest TTL of a lease with a selected key
	HeldKey  string        // that key
}

// ReadHolders reads the data of a stopped member: the database, and the newer WAL entries. After a kill, the writes of
// the last ten seconds may be only in the WAL. selects picks the keys whose leases count for AtRest.Held. A key that it
// rejects with a TTL of 0 is not offered again.
//
// If a part cannot be read, ReadHolders returns the facts from the rest, and an error. The error wraps fs.ErrNotExist if
// there are no data.
func ReadHolders(r Retained, selects func(key []byte, lease int64, ttl time.Duration) bool) (AtRest, error) {
	l := leaseState{ttl: map[int64]int64{}, keys: map[string][]int64{}}
	l.selects = func(key []byte, lease int64) bool { return selects(key, lease, 0) }
	applied := uint64(0)
	err := viewDB(Dir{Data: r.Dir}.DB(), func(tx *bolt.Tx) error {
		l.revision = maxRevision(tx)
		applied = appliedIndex(tx)
		if tx.Bucket(schema.Key.Name()) == nil {
			return nil
		}
		return l.loadDB(tx)
	})
	log := cmp.Or(r.Log, Dir{Data: r.Dir}.WAL())
	dbEmpty := errors.Is(err, fs.ErrNotExist) || (err == nil && applied == 0)
	if hasLog, _ := containsWAL(log); !hasLog && dbEmpty { // nothing was ever written
		return AtRest{Revision: l.revision}, err
	}
	if ferr := l.replayWAL(log, applied); err != nil || ferr != nil {
		err = fmt.Errorf("read the leases in the old data: %v", errors.Join(err, ferr)) // %v: must not wrap ErrNotExist
	}
	found := AtRest{Revision: l.revision}
	for key, ids := range l.keys {
		for _, id := range ids {
			if ttl := time.Duration(l.ttl[id]) * time.Second; ttl > found.Held && selects([]byte(key), id, ttl) {
				found.Held, found.HeldKey = ttl, key
			}
		}
	}
	return found, err
}

// RevisionAtRest is the highest revision in the database in dir. No member may be running on dir.
func RevisionAtRest(dir string) (rev int64, err error) {
	err = viewDB(Dir{Data: dir}.DB(), func(tx *bolt.Tx) error { rev = maxRevision(tx); return nil })
	return rev, err
}

// leaseState holds the live leases, and the selected keys on them.
type leaseState struct {
	selects  func(key []byte, lease int64) bool
	ttl      map[int64]int64    // in seconds, by lease ID
	keys     map[string][]int64 // the leases to which each key may be attached
	revision int64
}

func (l *leaseState) loadDB(tx *bolt.Tx) error {
	held, err := leasedKeys(tx.Bucket(schema.Key.Name()), l.selects)
	if err != nil {
		return err
	}
	for key, id := range held {
		l.keys[key] = []int64{id}
	}
	b := tx.Bucket(schema.Lease.Name())
	if b == nil {
		return nil
	}
	return b.ForEach(func(id, v []byte) error {
		var lease leasepb.Lease
		if err := proto.Unmarshal(v, &lease); err != nil {
			return fmt.Errorf("decode lease %x: %w", id, err)
		}
		l.ttl[lease.GetID()] = lease.GetTTL()
		return nil
	})
}

// leasedKeys returns the selected keys that are attached to a lease.
func leasedKeys(keys *bolt.Bucket, selects func(key []byte, lease int64) bool) (map[string]int64, error) {
	held := map[string]int64{}
	err := keys.ForEach(func(rev, v []byte) error {
		key, lease, err := keyAndLease(v)
		if err != nil {
			return err
		}
		if lease != 0 && !mvcc.IsTombstone(rev) && selects(key, lease) {
			held[string(key)] = lease
		} else {
			delete(held, string(key))
		}
		return nil
	})
	return held, err
}

// keyAndLease reads the key and the lease ID from an encoded KeyValue, and skips its value, which may be large.
func keyAndLease(b []byte) (key []byte, lease int64, err error) {
	const keyField, leaseField = 1, 6
	for len(b) > 0 {
		field, kind, n := protowire.ConsumeTag(b)
		if n < 0 {
			return nil, 0, errors.New("decode key: corrupt")
		}
		b = b[n:]
		switch {
		case field == keyField && kind == protowire.BytesType:
			key, n = protowire.ConsumeBytes(b)
		case field == leaseField && kind == protowire.VarintType:
			var v uint64
			v, n = protowire.ConsumeVarint(b)
			lease = int64(v)
		default:
			n = protowire.ConsumeFieldValue(field, kind, b)
		}
		if n < 0 {
			return nil, 0, errors.New("decode key: corrupt")
		}
		b = b[n:]
	}
	return key, lease, nil
}

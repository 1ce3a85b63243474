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
}

// ReadAtRest reads the data of a stopped member: the database, and the newer entries of the log.
// After a kill, the writes of the last ten seconds may be only in the log. The parameter asked is a
// function that selects the keys whose leases count for AtRest.Held.
//
// If a part cannot be read, ReadAtRest returns the facts from the rest, and an error. The
// error wraps fs.ErrNotExist if there are no data.
func ReadAtRest(k Kept, asked func(key []byte, lease int64) bool) (AtRest, error) {
	l := leases{asked: asked, ttl: map[int64]int64{}, keys: map[string][]int64{}}
	applied := uint64(0)
	err := viewDB(Dir{Data: k.Dir}.DB(), func(tx *bolt.Tx) error {
		l.revision = knownRevision(tx)
		applied = appliedIndex(tx)
		if tx.Bucket(schema.Key.Name()) == nil {
			return nil
		}
		return l.read(tx)
	})
	log := cmp.Or(k.Log, Dir{Data: k.Dir}.WAL())
	if hasLog, _ := isLog(log); !hasLog && (errors.Is(err, fs.ErrNotExist) || (err == nil && applied == 0)) { // nothing was ever written
		return AtRest{Revision: l.revision}, err
	}
	if ferr := l.follow(log, applied); err != nil || ferr != nil {
		err = fmt.Errorf("read the leases in the old data: %v", errors.Join(err, ferr)) // %v: must not wrap ErrNotExist
	}
	return AtRest{Revision: l.revision, Held: l.longest()}, err
}

// RevisionAtRest is the highest revision in the database in dir. No member may be running on
// dir.
func RevisionAtRest(dir string) (at int64, err error) {
	err = viewDB(Dir{Data: dir}.DB(), func(tx *bolt.Tx) error { at = knownRevision(tx); return nil })
	return at, err
}

// leases holds the live leases, and the selected keys on them.
type leases struct {
	asked    func(key []byte, lease int64) bool
	ttl      map[int64]int64    // in seconds, by lease ID
	keys     map[string][]int64 // the leases to which each key may be attached
	revision int64
}

func (l *leases) longest() time.Duration {
	most := int64(0)
	for _, on := range l.keys {
		for _, id := range on {
			most = max(most, l.ttl[id])
		}
	}
	return time.Duration(most) * time.Second
}

// read reads a database.
func (l *leases) read(tx *bolt.Tx) error {
	held, err := leased(tx.Bucket(schema.Key.Name()), l.asked)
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

// leased returns the selected keys that are attached to a lease.
func leased(keys *bolt.Bucket, asked func(key []byte, lease int64) bool) (map[string]int64, error) {
	held := map[string]int64{}
	err := keys.ForEach(func(rev, v []byte) error {
		key, lease, err := keyAndLease(v)
		if err != nil {
			return err
		}
		if lease != 0 && !mvcc.IsTombstone(rev) && asked(key, lease) {
			held[string(key)] = lease
		} else {
			delete(held, string(key))
		}
		return nil
	})
	return held, err
}

// keyAndLease reads the key and the lease ID from an encoded KeyValue, and skips its value,
// which may be large.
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

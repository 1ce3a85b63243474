package etcdfile

import (
	"cmp"
	"encoding/binary"
	"errors"
	"os"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/embed/memberdir"
)

// maxBatchBytes is how many bytes one transaction of a Writer holds in memory.
const maxBatchBytes = 4 << 20

// A Writer fills a new database. It keeps its first error, and writes nothing after it.
type Writer struct {
	// Stepped, if set, is called with the size of the file after every few MiB. Its error ends the writing.
	Stepped func(size int64) error

	db         *bolt.DB
	tx         *bolt.Tx
	batchBytes int
	newest     int64 // the highest revision so far
	unordered  bool  // revisions have come out of order
	err        error
}

// Write creates a database with all of etcd's buckets at path, and lets fill write to it. The file is synced if
// Write returns nil. opened, if not nil, is called as soon as the file is open.
func Write(path string, opened func(), fill func(*Writer) error) error {
	db, err := bolt.Open(path, 0o600, &bolt.Options{NoSync: true, NoGrowSync: true, NoFreelistSync: true, FreelistType: bolt.FreelistMapType,
		OpenFile: func(name string, flag int, mode os.FileMode) (*os.File, error) {
			if opened != nil {
				defer opened()
			}
			return os.OpenFile(name, flag, mode)
		}})
	if err != nil {
		return err
	}
	w := &Writer{db: db}
	w.tx, w.err = db.Begin(true)
	defer func() { // also after a panic, such as a fault in the database that is being read
		if w.tx != nil {
			w.tx.Rollback()
		}
		db.Close()
	}()
	for _, b := range schema.AllBuckets {
		if w.err == nil {
			_, w.err = w.tx.CreateBucket(b.Name())
		}
	}
	if err := fill(w); err != nil || w.err != nil {
		return cmp.Or(err, w.err)
	}
	return errors.Join(w.tx.Commit(), db.Sync())
}

func (w *Writer) put(bucket backend.Bucket, k, v []byte) {
	if w.err != nil {
		return
	}
	b := w.tx.Bucket(bucket.Name())
	if !w.unordered {
		b.FillPercent = 0.9 // as etcd fills it
	}
	w.err = b.Put(k, v)
	w.batchBytes += len(v) + 256
	if w.err != nil || w.batchBytes < maxBatchBytes {
		return
	}
	w.batchBytes, w.err = 0, w.tx.Commit()
	if w.err == nil {
		w.err = w.db.Sync() // in steps, so that a member on the same disk is not blocked
	}
	if w.err == nil {
		w.tx, w.err = w.db.Begin(true)
	}
	if w.err == nil && w.Stepped != nil {
		w.err = w.Stepped(w.tx.Size())
	}
}

func (w *Writer) putProto(bucket backend.Bucket, k []byte, m proto.Message) {
	v, err := proto.Marshal(m)
	w.err = cmp.Or(w.err, err)
	w.put(bucket, k, v)
}

func revisionKey(main, sub int64) []byte {
	return mvcc.RevToBytes(mvcc.Revision{Main: main, Sub: sub}, mvcc.NewRevBytes())
}

// Change adds an entry to the history. It returns the Writer's error.
func (w *Writer) Change(c Change) error {
	k := revisionKey(c.Revision, c.Sub)
	if c.Deleted {
		k = append(k, 't')
	}
	w.unordered = w.unordered || c.Revision < w.newest
	w.newest = max(w.newest, c.Revision)
	w.putProto(schema.Key, k, c.KV)
	return w.err
}

// Lease adds a lease, with all of its TTL left.
func (w *Writer) Lease(l Lease) {
	w.putProto(schema.Lease, binary.BigEndian.AppendUint64(nil, uint64(l.ID)), &leasepb.Lease{ID: l.ID, TTL: l.TTL})
}

// Compacted records the revisions of [Data.Compacted].
func (w *Writer) Compacted(begun, finished int64) {
	if begun > 0 {
		w.put(schema.Meta, schema.ScheduledCompactKeyName, revisionKey(begun, 0))
	}
	if finished > 0 {
		w.put(schema.Meta, schema.FinishedCompactKeyName, revisionKey(finished, 0))
	}
}

// OwnVersion gives the database this program's version of etcd. No member can join a cluster without one.
func (w *Writer) OwnVersion() {
	w.put(schema.Cluster, schema.ClusterClusterVersionKeyName, []byte(version.Cluster(version.Version)+".0"))
}

// OfApp marks the database as the snapshot of one application; see [memberdir.SnapshotFacts].
func (w *Writer) OfApp(name string) { w.put(schema.Meta, []byte(memberdir.AppMark), []byte(name)) }

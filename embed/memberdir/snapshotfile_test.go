package memberdir

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/embed/internal/failure"
)

// A bit that flips in the key of a former revision changes no current value. Only the order shows it.
func TestKeysOutOfOrderAreCorruption(t *testing.T) {
	path := filepath.Join(t.TempDir(), "db")
	with := func(use func(*bolt.Tx) error) error {
		db, err := bolt.Open(path, 0o600, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		return db.Update(use)
	}
	read := func(tx *bolt.Tx) error { _, err := readContent(tx, nil); return err }
	err := with(func(tx *bolt.Tx) error {
		b, err := tx.CreateBucket([]byte("key"))
		return errors.Join(err, b.Put(revisionKey(1), recordOf("a")), b.Put(revisionKey(2), recordOf("b")))
	})
	file, readErr := os.ReadFile(path)
	if err := errors.Join(err, readErr, with(read), os.WriteFile(path, bytes.ReplaceAll(file, revisionKey(1), revisionKey(3)), 0o600)); err != nil {
		t.Fatal(err)
	}
	if err := with(read); !errors.Is(err, failure.ErrDamaged) {
		t.Errorf("got %v", err)
	}
}

// A restore by 1.5 writes no key. Only the compaction that it schedules shows its revision.
func TestCompactionCountsAsRevision(t *testing.T) {
	db, err := bolt.Open(filepath.Join(t.TempDir(), "db"), 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	err = db.Update(func(tx *bolt.Tx) error {
		keys, keysErr := tx.CreateBucket(schema.Key.Name())
		meta, metaErr := tx.CreateBucket(schema.Meta.Name())
		err := errors.Join(keysErr, metaErr, keys.Put(revisionKey(2), recordOf("a")), meta.Put(schema.ScheduledCompactKeyName, revisionKey(400)))
		if got := maxRevision(tx); got != 400 {
			t.Errorf("got revision %d, want 400", got)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func revisionKey(main int) []byte {
	return mvcc.RevToBytes(mvcc.Revision{Main: int64(main)}, mvcc.NewRevBytes())
}

func recordOf(value string) []byte {
	record, _ := proto.Marshal(&mvccpb.KeyValue{Key: []byte("k"), Value: []byte(value)})
	return record
}

func TestCompressedSnapshotIsNamed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s.db.gz")
	if err := os.WriteFile(path, []byte("\x1f\x8b\x08\x00"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := CheckSnapshot(path); err == nil || !strings.Contains(err.Error(), "gzip-compressed") {
		t.Errorf("got %v, want the compression as the cause", err)
	}
}

package memberdir

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/server/v3/storage/schema"
)

// Each phase of a snapshot calls its throttle: wherever it can be cancelled, it can also pause.
func TestSnapshotIsThrottled(t *testing.T) {
	dir := t.TempDir()
	db, err := bolt.Open(filepath.Join(dir, "db"), 0o600, &bolt.Options{NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	put := func(v string) {
		err := db.Update(func(tx *bolt.Tx) error {
			_, metaErr := tx.CreateBucketIfNotExists(schema.Meta.Name())
			keys, err := tx.CreateBucketIfNotExists(schema.Key.Name())
			for i := 0; i < 3 && err == nil; i++ {
				err = keys.Put(revisionKey(i), recordOf(v))
			}
			return errors.Join(metaErr, err)
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	put("v") // less than one step
	cause := errors.New("over")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(cause)
	canceled := &throttle{ctx: ctx}
	checkSpace := func(int64) error { return nil }
	path := filepath.Join(dir, "s")
	copyWith := func(p *throttle) error {
		return db.View(func(tx *bolt.Tx) error { _, err := CopyDB(tx, path, checkSpace, p); return err })
	}
	if err := copyWith(canceled); !errors.Is(err, cause) {
		t.Error("copied:", err)
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := (&copier{file: f, throttle: canceled}).flush(); !errors.Is(err, cause) {
		t.Error("written to the disk:", err)
	}
	put(strings.Repeat("x", copyBatchBytes)) // more than one
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if err := copyWith(nil); err != nil {
		t.Fatal(err)
	}
	if err := sealSnapshot(path, canceled); !errors.Is(err, cause) {
		t.Error("sealed:", err)
	}
	if err := sealSnapshot(path, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := checkSnapshot(path, canceled); !errors.Is(err, cause) {
		t.Error("checked:", err)
	}
	if _, err := checkSnapshot(path, nil); err != nil {
		t.Error(err)
	}
}

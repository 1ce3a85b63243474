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
			_, noMeta := tx.CreateBucketIfNotExists(schema.Meta.Name())
			keys, err := tx.CreateBucketIfNotExists(schema.Key.Name())
			for i := 0; i < 3 && err == nil; i++ {
				err = keys.Put(revisionKey(i), recordOf(v))
			}
			return errors.Join(noMeta, err)
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	put("v") // less than one step
	over := errors.New("over")
	ctx, end := context.WithCancelCause(t.Context())
	end(over)
	ended := &throttle{ctx: ctx}
	room := func(int64) error { return nil }
	path := filepath.Join(dir, "s")
	copied := func(p *throttle) error {
		return db.View(func(tx *bolt.Tx) error { _, err := CopyDB(tx, path, room, p); return err })
	}
	if err := copied(ended); !errors.Is(err, over) {
		t.Error("copied:", err)
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := (&copier{file: f, throttle: ended}).flush(); !errors.Is(err, over) {
		t.Error("written to the disk:", err)
	}
	put(strings.Repeat("x", copyBatchBytes)) // more than one
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if err := copied(nil); err != nil {
		t.Fatal(err)
	}
	if err := sealSnapshot(path, ended); !errors.Is(err, over) {
		t.Error("sealed:", err)
	}
	if err := sealSnapshot(path, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := checkSnapshot(path, ended); !errors.Is(err, over) {
		t.Error("checked:", err)
	}
	if _, err := checkSnapshot(path, nil); err != nil {
		t.Error(err)
	}
}

//go:build full

package replace

import (
	"path/filepath"
	"testing"

	bolt "go.etcd.io/bbolt"
)

func TestFreePagesOfSnapshotDoNotCount(t *testing.T) {
	s := Snapshot{Path: filepath.Join(t.TempDir(), "db")}
	db, err := bolt.Open(s.Path, 0o600, &bolt.Options{NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	for key := range byte(3) { // each commit rewrites the only leaf
		err := db.Update(func(tx *bolt.Tx) error {
			b, err := tx.CreateBucketIfNotExists([]byte("key"))
			if err != nil {
				return err
			}
			return b.Put([]byte{key}, make([]byte, 1<<20))
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	db.View(func(tx *bolt.Tx) error { s.Size = tx.Size(); return nil })
	db.Close()
	if s.Size <= 4<<20 || !fitsQuota(s, 4<<20) {
		t.Errorf("3 MiB in a file of %d bytes do not fit 4 MiB", s.Size)
	}
	if fitsQuota(s, 3<<20) {
		t.Error("3 MiB and their pages fit 3 MiB")
	}
}

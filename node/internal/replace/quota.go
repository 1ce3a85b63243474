package replace

import (
	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/embed/memberdir"
)

// fitsQuota reports whether a member with that quota can run on the snapshot. Large values leave free pages, so the
// snapshot of a full database may exceed the quota. The member defragments such a file if its content leaves 1/32 of
// the quota free.
func fitsQuota(s Snapshot, quota int64) bool {
	if s.Size <= quota {
		return true
	}
	var inUse int64
	err := memberdir.ViewDB(s.Path, func(tx *bolt.Tx) error {
		const fixedPages = 3 // two headers and the root
		inUse = fixedPages * int64(tx.DB().Info().PageSize)
		return tx.ForEach(func(_ []byte, b *bolt.Bucket) error {
			stats := b.Stats()
			inUse += int64(stats.BranchAlloc + stats.LeafAlloc)
			return nil
		})
	})
	return err == nil && inUse <= quota-quota/32
}

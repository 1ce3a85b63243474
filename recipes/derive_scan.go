package recipes

import (
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/keyrange"
	"github.com/quorate/quorate/internal/tableform"
)

// A function that gets thousands of rows would need a round trip for each in its first run. So after some single reads,
// it also reads a further part of the table, which takes about as long as those did.
const (
	readsPerScan = 32
	bytesPerScan = 512 << 10
)

// A tableScan is how far a run has read ahead in one table.
type tableScan struct {
	singleReads int
	end         string // all rows below it are in the snapshot's cache
}

// scanUpTo counts a read of a row that is not cached, and may read ahead. It reports whether the cache now has that row,
// if it exists.
func (tx *Tx) scanUpTo(key string) bool {
	if tx.scans == nil || tx.err != nil {
		return false
	}
	table := tableform.TableOf(key)
	if tx.scans[table] == nil {
		tx.scans[table] = &tableScan{end: tableform.RowPrefix(table)}
	}
	scan := tx.scans[table]
	if key < scan.end {
		return true
	}
	if scan.singleReads++; scan.singleReads%readsPerScan != 0 {
		return false
	}
	budget, tableEnd := bytesPerScan, clientv3.GetPrefixRangeEnd(tableform.RowPrefix(table))
	err := tx.c.engine.StreamLarge(tx.ctx, scan.end, tableEnd, tx.snapshot.rev, func(part []*mvccpb.KeyValue) bool {
		for _, kv := range part {
			tx.snapshot.cached[string(kv.Key)] = kv
			budget -= len(kv.Key) + len(kv.Value)
		}
		scan.end = keyrange.After(part)
		return budget > 0
	})
	switch {
	case err != nil: // the single reads report it, unless only the link is too slow
		tx.scans = nil
	case budget > 0:
		scan.end = tableEnd
	}
	return key < scan.end
}

package keyrestore

import (
	"context"
	"fmt"
	"hash/maphash"
	"maps"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quorate/quorate/internal/keyrange"
	"github.com/quorate/quorate/internal/tableform"
)

// A Scan visits those keys of the snapshot for which wanted is true.
type Scan func(wanted func(key string) bool, visit keyrange.Visitor) error

// findUnnamedRows returns the tables in which rows that s.Only does not name differ from the snapshot, in order. Such a
// row may belong to a named one, as that of an index does. The result is nil if no row is named.
//
// It compares a sum of hashes for each table, since the tables may be too large to hold.
func (s Store) findUnnamedRows(ctx context.Context, want map[string]string, current view) ([]string, error) {
	tables := findDirs(want, current, recordedTable)
	isRow := func(key string) bool { return isPlain(key) && tables.find(key) != "" }
	if !slices.ContainsFunc(sortedKeys(want, current), isRow) {
		return nil, nil
	}
	seed, sums := maphash.MakeSeed(), map[string]uint64{}
	add := func(kvs []*mvccpb.KeyValue) bool {
		for _, kv := range kvs {
			key := string(kv.Key)
			if _, wanted := want[key]; !wanted && current.keys[key] == nil && kv.Lease == 0 {
				sums[tables.find(key)] ^= maphash.Comparable(seed, [2]string{key, string(kv.Value)}) // equal rows cancel out
			}
		}
		return true
	}
	if err := s.ScanSnapshot(isRow, add); err != nil {
		return nil, err
	}
	for table := range tables {
		rows := prefixRange(tableform.RowPrefix(table))
		if tables.find(rows.from) != table { // its namespace lies in another table, whose range includes it
			continue
		}
		if err := keyrange.Values(ctx, s.Client, rows.from, rows.end, 0, add); err != nil {
			return nil, fmt.Errorf("read the store: %w", err)
		}
	}
	maps.DeleteFunc(sums, func(_ string, sum uint64) bool { return sum == 0 })
	return slices.Sorted(maps.Keys(sums)), nil
}

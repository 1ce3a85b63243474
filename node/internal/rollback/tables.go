package rollback

import (
	"maps"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/tableform"
)

// A RowPolicy says what happens to the rows of tables. Rolling them back splits transactions, since their jobs, messages
// and rows with a TTL stay. Its values are those of node.RestoreOptions.Tables.
type RowPolicy string

const (
	RefuseRows   RowPolicy = "" // fail with a RowsError if any differ
	KeepRows     RowPolicy = "keep"
	RollBackRows RowPolicy = "rollback"
)

// A RowsError names the tables whose rows differ, in order.
type RowsError struct{ Tables []string }

func (e *RowsError) Error() string {
	return "the rows of tables differ: " + strings.Join(e.Tables, ", ")
}

var recordRange = keyRange{tableform.RecordRoot, clientv3.GetPrefixRangeEnd(tableform.RecordRoot)}

// findTables returns the tables that the snapshot or the store has recorded.
func findTables(want map[string]string, current view) map[string]bool {
	tables := map[string]bool{}
	for key := range want {
		tables[tableform.RecordedTable(key)] = true
	}
	for key := range current.keys {
		tables[tableform.RecordedTable(key)] = true
	}
	delete(tables, "")
	return tables
}

// checkRows returns a RowsError if a restore would change rows of these tables.
func checkRows(want map[string]string, current view, tables map[string]bool) error {
	differing := map[string]bool{}
	for _, key := range slices.Concat(differences(want, current)) {
		if table := tableform.TableOf(key); tables[table] {
			differing[table] = true
		}
	}
	if len(differing) == 0 {
		return nil
	}
	return &RowsError{slices.Sorted(maps.Keys(differing))}
}

// spareRows returns the snapshot and the store without the rows of these tables.
func spareRows(want map[string]string, current view, tables map[string]bool) (map[string]string, view) {
	want, current.keys = maps.Clone(want), maps.Clone(current.keys)
	maps.DeleteFunc(want, func(key, _ string) bool { return tables[tableform.TableOf(key)] })
	maps.DeleteFunc(current.keys, func(key string, _ *mvccpb.KeyValue) bool { return tables[tableform.TableOf(key)] })
	for table := range tables {
		current.spared = append(current.spared, tableform.RowPrefix(table))
	}
	slices.Sort(current.spared)
	return want, current
}

// restoredRanges returns the ranges of plain keys, without the spared prefixes.
func (v view) restoredRanges() (ranges []keyRange) {
	for _, r := range plainRanges {
		for _, prefix := range v.spared {
			if r.contains(prefix) {
				ranges = append(ranges, keyRange{r.from, prefix})
				r.from = clientv3.GetPrefixRangeEnd(prefix)
			}
		}
		ranges = append(ranges, r)
	}
	return ranges
}

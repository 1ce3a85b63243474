package keyrestore

import (
	"maps"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quorate/quorate/internal/tableform"
)

// A RowsError names the tables whose rows differ, in order.
type RowsError struct {
	Tables  []string
	Others  string   // what else differs, for display
	Unnamed []string // see Result.UnnamedRows
}

func (e *RowsError) Error() string {
	return "the rows of tables differ: " + strings.Join(e.Tables, ", ")
}

var recordRange = prefixRange(tableform.RecordRoot)

// A dirSet has the names of tables, or of other directories of keys. A name lacks the final slash, and includes the
// namespace.
type dirSet map[string]bool

// find returns the directory that has key, or "".
func (dirs dirSet) find(key string) string {
	for i := range len(key) {
		if key[i] == '/' && dirs[key[:i]] {
			return key[:i]
		}
	}
	return ""
}

func (dirs dirSet) ranges() (ranges []keyRange) {
	for dir := range dirs {
		ranges = append(ranges, prefixRange(tableform.RowPrefix(dir)))
	}
	return ranges
}

// findDirs returns the directories that dirOf names for the keys of the snapshot and the store.
func findDirs(want map[string]string, current view, dirOf func(key string) string) dirSet {
	dirs := dirSet{}
	for key := range want {
		dirs[dirOf(key)] = true
	}
	for key := range current.keys {
		dirs[dirOf(key)] = true
	}
	delete(dirs, "")
	return dirs
}

// recordedTable returns the table whose record key is, with its namespace; "" for any other key.
func recordedTable(key string) string {
	namespace := namespaceOf(key)
	if table := tableform.RecordedTable(key[len(namespace):]); table != "" {
		return namespace + table
	}
	return ""
}

// differingTables returns those of the tables in which a restore would change rows, in order.
func differingTables(want map[string]string, current view, tables dirSet) []string {
	differing := dirSet{}
	for _, key := range slices.Concat(differences(want, current)) {
		if table := tables.find(key); table != "" {
			differing[table] = true
		}
	}
	return slices.Sorted(maps.Keys(differing))
}

// spareDirs returns the snapshot and the store without the keys in these directories.
func spareDirs(want map[string]string, current view, dirs dirSet) (map[string]string, view) {
	isSpared := func(key string) bool { return isPlain(key) && dirs.find(key) != "" }
	want, current.keys = maps.Clone(want), maps.Clone(current.keys)
	maps.DeleteFunc(want, func(key, _ string) bool { return isSpared(key) })
	maps.DeleteFunc(current.keys, func(key string, _ *mvccpb.KeyValue) bool { return isSpared(key) })
	_, current.ranges = splitRanges(current.ranges, dirs.ranges())
	return want, current
}

// tablesWithLeases returns the tables in which a row has a lease. It needs no record, and takes a namespace for one table.
func tablesWithLeases(current view) dirSet {
	tables := dirSet{}
	for key, kv := range current.keys {
		if table := tableform.TableOf(key); kv.Lease != 0 && table != "" {
			tables[table] = true
		}
	}
	return tables
}

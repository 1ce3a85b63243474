// Package tableform has the stored form of tables, which the recipes write, and members and restores recognize.
//
//	<name>/<key>                              a row
//	/quorate/v1/table/<name>                  the record that a transaction has written rows of that table
//	/quorate/v1/topic/%/id/<process>.<n>.tx   a commit marker
//	/quorate/v1/sys/replaced                  the revision of the last restore or take-over
package tableform

import (
	"bytes"
	"strconv"
	"strings"
)

const (
	RecordRoot  = "/quorate/v1/table/" // + <name>
	RecordValue = `{"v":1}`

	// ReplacedKey is put when all data is replaced. Restored keys keep their revisions, so only this key tells a range
	// that has nothing newer than some revision from one that is unchanged since.
	ReplacedKey = "/quorate/v1/sys/replaced"

	// A marker has the form of a deduplication ID, since all versions keep such keys in a take-over. % names no topic.
	markerRoot   = "/quorate/v1/topic/%/id/"
	markerSuffix = ".tx"
)

// RowPrefix returns the prefix of a table's rows.
func RowPrefix(table string) string { return table + "/" }

// TableOf returns the table in which key would be a row; "" if there can be none.
func TableOf(key string) string {
	if table, _, found := strings.Cut(key, "/"); found {
		return table
	}
	return ""
}

// RecordedTable returns the table whose record key is; "" for any other key.
func RecordedTable(key string) string {
	if table, found := strings.CutPrefix(key, RecordRoot); found && !strings.Contains(table, "/") {
		return table
	}
	return ""
}

// MarkerKey returns the key of the nth marker of a process.
func MarkerKey(process string, n int) string {
	return markerRoot + process + "." + strconv.Itoa(n) + markerSuffix
}

// IsMarker reports whether key is a commit marker, in any namespace.
func IsMarker(key []byte) bool {
	return bytes.HasSuffix(key, []byte(markerSuffix)) && bytes.Contains(key, []byte(markerRoot))
}

package judge

import (
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestBackups(t *testing.T) {
	copied := ops(op("plan", BackupWritten, 1, 1, value("a"), n(1)), op("plan", BackupWritten, 2, 2, value("b"), n(2)))
	found := func(name string, revision int64, r history.Result) []history.Op {
		return ops(history.Op{Kind: BackupFound, Item: name, N: revision, Result: r})
	}
	saved := ops(history.Op{Kind: BackupWritten, Item: "saved", Live: true})
	runCases(t, Backups, []testCase{
		{"the older one is deleted", concat(copied, found("b", 2, history.OK)), ""},
		{"the newer one is deleted", concat(copied, found("a", 1, history.OK)), "saved copies and the last one stay"},
		{"a saved one is deleted", concat(saved, copied, found("b", 2, history.OK)), "saved copies and the last one stay"},
		{"it has other data", concat(copied, found("b", 1, history.OK)), "each copy of a snapshot opens"},
		{"half a copy has a name", found("c", 0, history.No), "each copy of a snapshot opens"},
	})
}

package datadir

import (
	"log/slog"
	"testing"
)

// The list reports whether a process that left leases had closed its node.
func TestLeaseListRecordsClose(t *testing.T) {
	for _, closed := range []bool{false, true} {
		d := Dir{Path: t.TempDir()}
		l := d.NewLeases(slog.New(slog.DiscardHandler))
		if err := l.Record([]int64{7}); err != nil {
			t.Fatal(err)
		}
		if closed {
			l.Close()
		}
		if left, err := d.ReadLeases(); err != nil || len(left.Leases) != 1 || left.Closed != closed {
			t.Errorf("closed: %v, and the list is %+v, %v", closed, left, err)
		}
	}
}

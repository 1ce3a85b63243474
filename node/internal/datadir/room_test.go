package datadir

import (
	"log/slog"
	"os"
	"testing"
	"time"
)

// However little space there is, two are left until there is another one.
func TestRoomLeavesTwo(t *testing.T) {
	d, log := Dir{Path: t.TempDir()}, slog.New(slog.DiscardHandler)
	if err := os.Mkdir(d.Snapshots(), 0o700); err != nil {
		t.Fatal(err)
	}
	for day := range 5 {
		f := Snapshot{Revision: int64(day), At: time.Date(2026, 3, 1+day, 9, 0, 0, 0, time.UTC)}
		if err := os.WriteFile(d.Snapshot(f.Name()), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	d.MakeRoom(-1<<60, log)
	if files, err := d.ListSnapshots(); err != nil || len(files) != 5 {
		t.Errorf("with room for all %v are left, %v", files, err)
	}
	d.MakeRoom(1<<60, log)
	if files, err := d.ListSnapshots(); err != nil || len(files) != 2 || files[0].Revision != 4 || files[1].Revision != 3 {
		t.Errorf("without room %v are left, %v", files, err)
	}
}

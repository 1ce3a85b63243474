package datadir

import (
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/disk"
)

// Two snapshots are retained, however little space is free.
func TestReclaimSpaceKeepsTwoSnapshots(t *testing.T) {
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
	d.ReclaimSpace(-1<<60, log)
	if files, err := d.ListSnapshots(); err != nil || len(files) != 5 {
		t.Errorf("with enough space %v are left, %v", files, err)
	}
	d.ReclaimSpace(1<<60, log)
	if files, err := d.ListSnapshots(); err != nil || len(files) != 2 || files[0].Revision != 4 || files[1].Revision != 3 {
		t.Errorf("without free space %v are left, %v", files, err)
	}
}

// On one disk, scratch files are gone before the WAL is made. Each figure counts.
func TestCheckSpace(t *testing.T) {
	d := Dir{Path: t.TempDir()}
	free, err := disk.FreeSpace(d.Path)
	if err != nil {
		t.Fatal(err)
	}
	most := free.Bytes / 4 * 3 // other tests use the disk too
	for need, fits := range map[SpaceNeeded]bool{
		{}: true, {Scratch: most, Log: most}: true,
		{Data: 2 * most}: false, {Data: most, Scratch: most}: false, {Data: most, Log: most}: false,
	} {
		for _, d.WAL = range []string{"", d.Path} {
			if why, do := d.CheckSpace(need); (why == "") != fits || (do == "") != fits {
				t.Errorf("%+v of %d: %q, %q", need, free.Bytes, why, do)
			}
		}
	}
	if why, _ := describeShortage(d.Path, disk.Free{Bytes: 1 << 40, Files: minFreeInodes - 1}, 1); why == "" {
		t.Error("inodes do not count")
	}
}

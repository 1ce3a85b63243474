package datadir

import (
	"log/slog"
	"os"

	"github.com/quorate/quorate/embed/memberdir"
)

// MakeRoom removes snapshots until need bytes are free, or until no removable snapshot is left.
func (d Dir) MakeRoom(need int64, log *slog.Logger) {
	files, err := d.ListSnapshots()
	if err != nil {
		return
	}
	for _, f := range Spare(files) {
		if free, err := memberdir.FreeBytes(d.Snapshots()); err != nil || free >= need {
			return
		}
		d.DropSnapshots([]Snapshot{f}, log)
	}
}

// DropSnapshots removes the snapshots, and only logs a failure.
func (d Dir) DropSnapshots(files []Snapshot, log *slog.Logger) {
	for _, f := range files {
		if err := os.Remove(d.Snapshot(f.Name())); err != nil {
			log.Warn("remove an old snapshot", "err", err)
		}
	}
}

package datadir

import (
	"fmt"
	"log/slog"
	"os"

	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/disk"
)

// A Need is the free space that a procedure takes, in bytes.
type Need struct {
	Data    int64 // beside the member's data, for good
	Scratch int64 // there too, and free again before the log is made
	Log     int64 // beside the log
}

// needFiles is more files than a procedure and a new member make.
const needFiles = 32

// Lacks says why a procedure does not fit, and what to do. Both are empty if it fits, or if that is not known.
func (d Dir) Lacks(n Need) (why, do string) {
	data, err := disk.Look(d.Path)
	if err != nil {
		return "", ""
	}
	log, err := disk.Look(d.WAL)
	if err != nil { // there is no such directory, so the log is beside the data
		log = data
	}
	own := n.Data + n.Scratch
	if log.Size == data.Size { // perhaps one disk: its subvolumes have different device numbers
		own = max(own, n.Data+n.Log)
	}
	if why, do = lacks(d.Path, data, own); why != "" {
		return why, do
	}
	return lacks(d.WAL, log, n.Log)
}

func lacks(dir string, free disk.Free, bytes int64) (why, do string) {
	switch {
	case free.Bytes < bytes:
		why = fmt.Sprintf("%d MiB are free, and it needs %d MiB", free.Bytes>>20, (bytes+1<<20-1)>>20)
	case free.Files < needFiles:
		why = fmt.Sprintf("only %d more files can be made, and it needs %d", free.Files, needFiles)
	default:
		return "", ""
	}
	return why, disk.Room(dir, nil)
}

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

package datadir

import (
	"cmp"
	"fmt"
	"log/slog"
	"os"
	"slices"

	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/disk"
)

// SpaceNeeded is the free space that an operation requires, in bytes.
type SpaceNeeded struct {
	Data    int64 // on the data disk, permanently
	Scratch int64 // on the data disk, freed before the WAL is created
	Log     int64 // on the WAL's disk
}

// minFreeInodes exceeds the number of files that an operation and a new member create.
const minFreeInodes = 32

// CheckSpace returns why n does not fit, and advice. Both are empty if it fits, or if that is unknown.
func (d Dir) CheckSpace(n SpaceNeeded) (why, do string) {
	_, why, do = d.shortage(n)
	return why, do
}

// shortage is CheckSpace, and also returns how many bytes are missing.
func (d Dir) shortage(n SpaceNeeded) (bytes int64, why, do string) {
	data, err := disk.FreeSpace(d.Path)
	if err != nil {
		return 0, "", ""
	}
	wal, err := disk.FreeSpace(d.WAL)
	if err != nil { // there is no such directory, so the WAL is beside the data
		wal = data
	}
	own := n.Data + n.Scratch
	if wal.Size == data.Size { // perhaps one disk: its subvolumes have different device numbers
		own = max(own, n.Data+n.Log)
	}
	why, do = describeShortage(d.Path, data, own)
	if why != "" {
		return own - data.Bytes, why, do
	}
	why, do = describeShortage(d.WAL, wal, n.Log)
	return n.Log - wal.Bytes, why, do
}

// CheckSpaceForReplica is CheckSpace for receiving a raft snapshot. Its advice names what an operator could delete.
func (d Dir) CheckSpaceForReplica(n SpaceNeeded) (why, do string) {
	lacking, why, do := d.shortage(n)
	if why == "" {
		return "", ""
	}
	if lacking > 0 {
		why = fmt.Sprintf("it lacks %d MiB: %s", ceilMiB(lacking), why)
	}
	do += ", and replication begins automatically"
	if retained := d.ListRetained(); retained != nil {
		largest := slices.MaxFunc(retained, func(a, b RetainedData) int { return cmp.Compare(a.Bytes, b.Bytes) })
		do += fmt.Sprintf("; old data takes %d MiB, and can be deleted if it is not needed: peer snapshot rm %s", ceilMiB(largest.Bytes), largest.Name)
	}
	if bytes := dirSize(d.Snapshots()); bytes > 0 {
		do += fmt.Sprintf("; snapshots take %d MiB: peer snapshot ls", ceilMiB(bytes))
	}
	return why, do
}

func ceilMiB(bytes int64) int64 { return (bytes + 1<<20 - 1) >> 20 }

func describeShortage(dir string, free disk.Free, bytes int64) (why, do string) {
	switch {
	case free.Bytes < bytes:
		why = fmt.Sprintf("%d MiB are free, and it needs %d MiB", free.Bytes>>20, ceilMiB(bytes))
	case free.Files < minFreeInodes:
		why = fmt.Sprintf("only %d more files can be created, and it needs %d", free.Files, minFreeInodes)
	default:
		return "", ""
	}
	return why, disk.SpaceAdvice(dir, nil)
}

// ReclaimSpace removes snapshots until need bytes are free, or until no removable snapshot is left.
func (d Dir) ReclaimSpace(need int64, log *slog.Logger) {
	files, err := d.ListSnapshots()
	if err != nil {
		return
	}
	for _, f := range EvictableSnapshots(files) {
		if free, err := memberdir.FreeBytes(d.Snapshots()); err != nil || free >= need {
			return
		}
		d.DropSnapshots([]Snapshot{f}, log)
	}
	d.ReclaimReplaced(need)
}

// DropSnapshots removes the snapshots, and only logs a failure.
func (d Dir) DropSnapshots(files []Snapshot, log *slog.Logger) {
	for _, f := range files {
		if err := os.Remove(d.Snapshot(f.Name())); err != nil {
			log.Warn("remove an old snapshot", "err", err)
		}
	}
}

package memberdir

import (
	"cmp"
	"os"
	"path/filepath"

	"go.etcd.io/etcd/server/v3/storage/wal"
)

// NewWALSpace returns the bytes that a new WAL takes when its member starts: a segment, the next one, and half a
// segment for the first writes beside them.
func NewWALSpace() int64 { return wal.SegmentSizeBytes * 5 / 2 }

// ReplaySpace returns the bytes that [ImportRetained] takes beside the database, until it returns. These are copies
// of the other files, and the next segment. running means that the member of k still runs; it removes its own
// next segment when it stops.
func (r Retained) ReplaySpace(running bool) int64 {
	if r.Remains != nil {
		return r.Remains.replayBytes()
	}
	src := Dir{Data: r.Dir}
	bytes := wal.SegmentSizeBytes
	for _, dir := range []string{filepath.Dir(src.DB()), cmp.Or(r.Log, src.WAL())} {
		entries, _ := os.ReadDir(dir) // the copy reports a directory that cannot be read
		for _, e := range entries {
			if filepath.Join(dir, e.Name()) == src.DB() || (running && filepath.Ext(e.Name()) == ".tmp") {
				continue
			}
			if fi, err := e.Info(); err == nil {
				bytes += fi.Size()
			}
		}
	}
	return bytes
}

// replayBytes returns the size of the temporary WAL from which the salvaged entries are replayed.
func (r *Remains) replayBytes() int64 {
	bytes := 2 * wal.SegmentSizeBytes
	for _, e := range r.entries {
		bytes += int64(len(e.GetData()))
	}
	return bytes
}

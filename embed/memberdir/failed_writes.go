package memberdir

import (
	"log/slog"
	"os"
	"path/filepath"
)

// metaBytes covers the two meta pages of a database. The cache drops only whole units, which have up to 2 MiB.
const metaBytes = 2 << 20

// ForgetFailedWrites makes the next reader of the WAL and the database see what the disk has.
//
// Linux may keep a failed write in its page cache, and never retries it. A member that starts on that cache appends
// behind entries that are not on the disk. After the next reboot its WAL would end at that hole, and all later writes
// would be lost.
//
// A member dies at its first failed write. So such a write can only be in the last segment of the WAL, in
// a meta page of the database, or in pages to which no meta page points. It was never acknowledged.
func (d Dir) ForgetFailedWrites(log *slog.Logger) {
	files := map[string]int64{d.DB(): metaBytes}
	if names, err := listSegments(d.WAL()); err == nil {
		files[filepath.Join(d.WAL(), names[len(names)-1])] = 0
	}
	for path, n := range files {
		f, err := os.Open(path)
		if err != nil {
			continue // Inspect reports a file that is missing or cannot be read
		}
		if err := dropPageCache(f, n); err != nil { // a sandbox may forbid the call
			log.Warn("drop a file from the page cache; after a disk error, reboot before this node starts", "file", path, "err", err)
		}
		f.Close()
	}
}

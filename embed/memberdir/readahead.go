package memberdir

import (
	"context"
	"os"
)

// minReadAheadBytes is the size below which a database needs no read-ahead.
const minReadAheadBytes = 4 << 20

// ReadAhead loads the database into the page cache, as far as it fits, before a full scan. bbolt maps the file and
// turns off the kernel's read-ahead. Reading a large, cold database in pages of 4 KiB takes minutes, and a compaction
// blocks all writes meanwhile. t may be nil; background work passes a throttle.
func (d Dir) ReadAhead(ctx context.Context, t *throttle) {
	f, err := os.Open(d.DB())
	if err != nil {
		return
	}
	defer f.Close()
	if fi, err := f.Stat(); err != nil || fi.Size() < minReadAheadBytes {
		return
	}
	for b := make([]byte, flushBytes); err == nil && ctx.Err() == nil; {
		if _, err = f.Read(b); err == nil {
			err = t.yield()
		}
	}
}

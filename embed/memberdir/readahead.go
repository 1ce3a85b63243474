package memberdir

import (
	"context"
	"os"
)

// smallDB is the size below which a database needs no read-ahead.
const smallDB = 4 << 20

// ReadAhead loads the database into the page cache, as far as there is room, before the whole
// database is read. bolt maps the file and turns off the kernel's read-ahead. Reading a
// large, cold database in pages of 4 KiB takes minutes, and a compaction blocks all writes
// meanwhile. p may be nil; background work passes a throttle to slow the reading down.
func (at Dir) ReadAhead(ctx context.Context, p *throttle) {
	f, err := os.Open(at.DB())
	if err != nil {
		return
	}
	defer f.Close()
	if fi, err := f.Stat(); err != nil || fi.Size() < smallDB {
		return
	}
	for b := make([]byte, outStep); err == nil && ctx.Err() == nil; {
		if _, err = f.Read(b); err == nil {
			err = p.rest()
		}
	}
}

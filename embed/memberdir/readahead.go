package memberdir

import (
	"context"
	"os"
)

// smallDB is read in no time, wherever it is.
const smallDB = 4 << 20

// ReadAhead has the kernel keep the file of the database in memory, as far as there is room,
// for who is about to read all of it. bolt maps the file, and has the kernel read nothing but
// what is touched: a page of 4 KiB at a time, which takes minutes for a large database that
// was not used for a while. A compaction does so while it holds up all writes. Who is in no
// hurry has a throttle.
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

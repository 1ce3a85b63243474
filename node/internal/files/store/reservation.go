package store

import (
	"context"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/text"
	"github.com/quorate/quorate/internal/wait"
)

const pacedWriteSize = 128 << 10 // the size of one write while the disk is busy

// reservations tracks the disk space that all builders have reserved but not yet written.
type reservations struct {
	mu     sync.Mutex
	bytes  int64
	links  int64 // inodes; links are made last, so the disk does not show them yet
	active map[*reservation]bool
}

// A reservation is the disk space that one builder has reserved.
type reservation struct {
	s       *Store
	used    int64 // bytes of complete versions and leftovers when the builder began; 0 without Config.Space
	total   int64 // reserved so far
	pending int64 // the part of total that is not written yet
	written int64 // bytes written since the last check of the free space
	links   int64 // that are reserved and not made yet
	hasWAL  bool  // the WAL may be on the same disk

	failed atomic.Bool // a write has failed, so the disk may not have what a read returns
}

// newReservation starts an empty reservation for a builder. The partial version with this name and sum does not
// count as used space, since the builder continues it and reserves its space again.
func (s *Store) newReservation(name, sum string) *reservation {
	c := &reservation{s: s, hasWAL: s.sharesDiskWithWAL()}
	if s.cfg.Space > 0 {
		c.used = s.usedBytes(name, sum)
	}
	s.reservations.mu.Lock()
	defer s.reservations.mu.Unlock()
	if s.reservations.active == nil {
		s.reservations.active = map[*reservation]bool{}
	}
	s.reservations.active[c] = true
	return c
}

// add reserves more bytes and inodes, or fails if they do not fit. present is the part of bytes that needs no further
// disk space.
func (res *reservation) add(bytes, present, inodes int64) error {
	r := res.s.reservations
	r.mu.Lock()
	defer r.mu.Unlock()
	if limit := res.s.cfg.Space; limit > 0 {
		used := res.used
		for other := range r.active {
			if other.s == res.s {
				used += other.total
			}
		}
		if bytes > 0 && bytes > limit-used {
			return errOverLimit(fmt.Sprintf("at least %s are needed, %s are in use",
				text.Size(res.total+bytes), text.Size(used-res.total)), limit)
		}
	}
	if err := res.checkFree(bytes-present, inodes); err != nil {
		return err
	}
	res.total += bytes
	res.pending += bytes - present
	r.bytes += bytes - present
	return nil
}

// expectLinks reserves inodes for n symlinks. n is negative once they are created.
func (res *reservation) expectLinks(n int64) {
	res.s.reservations.mu.Lock()
	defer res.s.reservations.mu.Unlock()
	res.links, res.s.reservations.links = res.links+n, res.s.reservations.links+n
}

// refund cancels the charge for a file that was written, and then replaced by a hard link.
func (res *reservation) refund(bytes int64) {
	res.s.reservations.mu.Lock()
	defer res.s.reservations.mu.Unlock()
	res.total -= bytes
}

// checkFree returns an error if too little disk space or too few inodes would stay free. The caller holds
// reservations.mu.
func (res *reservation) checkFree(bytes, inodes int64) error {
	dir := res.s.cfg.Dir
	free, err := res.s.cfg.StatDisk(dir)
	if err != nil {
		return err
	}
	keepBytes, keepInodes := minFree(free, res.hasWAL)
	if bytes > free.Bytes-res.s.reservations.bytes-keepBytes {
		return errNoSpace(fmt.Sprintf("%s are needed, %s are free, and %s must stay free",
			text.Size(max(bytes, bytes+res.s.reservations.bytes)), text.Size(free.Bytes), text.Size(keepBytes)),
			disk.SpaceAdvice(dir, nil))
	}
	inodes += res.s.reservations.links
	if free.Files-inodes < keepInodes {
		return errNoSpace(fmt.Sprintf("%d files are needed, the disk has inodes for %d, and %d must stay free", inodes, free.Files, keepInodes),
			"remove files on that disk, however small (see: df -i "+problem.ShellQuote(dir)+")")
	}
	return nil
}

// consume counts bytes that are about to be written. After each MiB it checks the free space again, since
// other programs write to the disk too.
func (res *reservation) consume(bytes int64) error {
	r := res.s.reservations
	r.mu.Lock()
	defer r.mu.Unlock()
	res.written += bytes
	if res.written >= partSize {
		res.written = 0
		if err := res.checkFree(0, 0); err != nil {
			return err
		}
	}
	bytes = min(bytes, res.pending)
	res.pending, r.bytes = res.pending-bytes, r.bytes-bytes
	return nil
}

// release frees the reserved space that was not written. If the files are retained, the other builders of this store
// count them as used from now on.
func (res *reservation) release(retained bool) {
	r := res.s.reservations
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.active, res)
	r.bytes, r.links = r.bytes-res.pending, r.links-res.links
	for other := range r.active {
		if retained && other.s == res.s {
			other.used += res.total
		}
	}
}

func errNoSpace(cause, do string) error {
	return problem.Refuse(filekeys.ErrNoRoom, "files-room", "not enough space", cause, do)
}

// pacer spreads the writes of all builders over time.
type pacer struct {
	mu  sync.Mutex
	due time.Time
}

// write writes a part. While the disk is busy, it limits itself to Config.Rate and waits until each chunk is on disk,
// so a WAL write queues behind at most one chunk.
func (res *reservation) write(ctx context.Context, f *os.File, b []byte, off int64) error {
	if err := res.consume(roundToBlocks(int64(len(b)))); err != nil {
		return err
	}
	s := res.s
	if s.cfg.Rate <= 0 || s.cfg.Busy == nil || !s.cfg.Busy() {
		_, err := f.WriteAt(b, off)
		if err == nil && len(b) >= pacedWriteSize {
			err = res.writeOut(f, off, len(b), false)
		}
		return err
	}
	for len(b) > 0 {
		n := min(len(b), pacedWriteSize)
		if !wait.Sleep(ctx, s.pacer.reserve(time.Duration(float64(roundToBlocks(int64(n)))/float64(s.cfg.Rate)*float64(time.Second)))) {
			return context.Cause(ctx)
		}
		if _, err := f.WriteAt(b[:n], off); err != nil {
			return err
		}
		if err := res.writeOut(f, off, n, true); err != nil {
			return err
		}
		b, off = b[n:], off+int64(n)
	}
	return nil
}

// writeOut starts the writeback of a range of f. Linux reports a write error only once, so a later sync would not
// repeat the error that writeOut returns.
func (res *reservation) writeOut(f *os.File, off int64, n int, wait bool) error {
	if err := res.s.writeOut(f, off, n, wait); err != nil {
		res.failed.Store(true)
		return &os.PathError{Op: "sync", Path: f.Name(), Err: err}
	}
	return nil
}

// reserve schedules a write that takes the time d at the configured rate, and returns how long to wait before it.
func (p *pacer) reserve(d time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if p.due.Before(now) {
		p.due = now
	}
	p.due = p.due.Add(d)
	return p.due.Sub(now) - d
}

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
	"github.com/quorate/quorate/internal/wait"
)

const slice = 128 << 10 // the size of one write while others need the disk

// room is the disk space that all builders have reserved, and have not written yet.
type room struct {
	mu     sync.Mutex
	bytes  int64
	links  int64 // inodes; links are made last, so the disk does not show them yet
	claims map[*claim]bool
}

// A claim is the disk space that one builder has reserved.
type claim struct {
	s       *Store
	used    int64 // bytes of whole versions and leftovers when the builder began; 0 without Config.Space
	total   int64 // reserved so far
	coming  int64 // the part of total that is not written yet
	written int64 // bytes written since the last check of the free space
	links   int64 // that are reserved and not made yet
	hasLog  bool  // raft's log may be on the same disk

	failed atomic.Bool // a write has failed, so the disk may not have what a read returns
}

// claim starts an empty reservation for a builder. The partial version with this name and sum does not
// count as used space, since the builder continues it and reserves its space again.
func (s *Store) claim(name, sum string) *claim {
	c := &claim{s: s, hasLog: s.sharesDisk()}
	if s.cfg.Space > 0 {
		c.used = s.used(name, sum)
	}
	s.room.mu.Lock()
	defer s.room.mu.Unlock()
	if s.room.claims == nil {
		s.room.claims = map[*claim]bool{}
	}
	s.room.claims[c] = true
	return c
}

// add reserves more bytes and inodes for the builder, or returns an error if they do not fit. The
// argument there says how many of these bytes need no further space on the disk.
func (c *claim) add(bytes, there, inodes int64) error {
	r := c.s.room
	r.mu.Lock()
	defer r.mu.Unlock()
	if limit := c.s.cfg.Space; limit > 0 {
		used := c.used
		for other := range r.claims {
			if other.s == c.s {
				used += other.total
			}
		}
		if bytes > 0 && bytes > limit-used {
			return overLimit(fmt.Sprintf("at least %s are needed, %s are in use", filekeys.Bytes(c.total+bytes), filekeys.Bytes(used-c.total)), limit)
		}
	}
	if err := c.look(bytes-there, inodes); err != nil {
		return err
	}
	c.total = c.total + bytes
	c.coming = c.coming + bytes - there
	r.bytes = r.bytes + bytes - there
	return nil
}

// expectLinks counts links that will be made. A negative number says that they are there.
func (c *claim) expectLinks(n int64) {
	c.s.room.mu.Lock()
	defer c.s.room.mu.Unlock()
	c.links, c.s.room.links = c.links+n, c.s.room.links+n
}

// giveBack takes back the reservation for a file that was written, and then replaced by a hard link.
func (c *claim) giveBack(bytes int64) {
	c.s.room.mu.Lock()
	defer c.s.room.mu.Unlock()
	c.total -= bytes
}

// look returns an error if too little disk space or too few inodes would stay free. The caller holds room.mu.
func (c *claim) look(bytes, inodes int64) error {
	dir := c.s.cfg.Dir
	free, err := c.s.cfg.Look(dir)
	if err != nil {
		return err
	}
	keepBytes, keepInodes := keepFree(free, c.hasLog)
	if bytes > free.Bytes-c.s.room.bytes-keepBytes {
		return noRoom(fmt.Sprintf("%s are needed, %s are free, and %s must stay free", filekeys.Bytes(max(bytes, bytes+c.s.room.bytes)), filekeys.Bytes(free.Bytes), filekeys.Bytes(keepBytes)),
			disk.Room(dir, nil))
	}
	inodes += c.s.room.links
	if free.Files-inodes < keepInodes {
		return noRoom(fmt.Sprintf("%d files are needed, the disk has inodes for %d, and %d must stay free", inodes, free.Files, keepInodes),
			"remove files on that disk, however small (see: df -i "+problem.Word(dir)+")")
	}
	return nil
}

// spend counts bytes that are about to be written. After each MiB it checks the free space again, since
// other programs write to the disk too.
func (c *claim) spend(bytes int64) error {
	r := c.s.room
	r.mu.Lock()
	defer r.mu.Unlock()
	if c.written += bytes; c.written >= partSize {
		c.written = 0
		if err := c.look(0, 0); err != nil {
			return err
		}
	}
	bytes = min(bytes, c.coming)
	c.coming, r.bytes = c.coming-bytes, r.bytes-bytes
	return nil
}

// end releases the reserved space that was not written. If the files are kept, the other builders of
// this store count them as used from now on.
func (c *claim) end(kept bool) {
	r := c.s.room
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.claims, c)
	r.bytes, r.links = r.bytes-c.coming, r.links-c.links
	for other := range r.claims {
		if kept && other.s == c.s {
			other.used += c.total
		}
	}
}

func noRoom(why, do string) error {
	return problem.Refuse(filekeys.ErrNoRoom, "files-room", "not enough space", why, do)
}

// pace spreads the writes of all builders over time.
type pace struct {
	mu  sync.Mutex
	due time.Time
}

// write writes a part. While others need the disk, write limits itself to Config.Rate, and waits until
// each slice is on disk. So a write to raft's log queues behind one slice at most.
func (c *claim) write(ctx context.Context, f *os.File, b []byte, off int64) error {
	if err := c.spend(blocks(int64(len(b)))); err != nil {
		return err
	}
	s := c.s
	if s.cfg.Rate <= 0 || s.cfg.Busy == nil || !s.cfg.Busy() {
		_, err := f.WriteAt(b, off)
		if err == nil && len(b) >= slice {
			err = c.writeOut(f, off, len(b), false)
		}
		return err
	}
	for len(b) > 0 {
		n := min(len(b), slice)
		if !wait.Sleep(ctx, s.pace.next(time.Duration(float64(blocks(int64(n)))/float64(s.cfg.Rate)*float64(time.Second)))) {
			return context.Cause(ctx)
		}
		if _, err := f.WriteAt(b[:n], off); err != nil {
			return err
		}
		if err := c.writeOut(f, off, n, true); err != nil {
			return err
		}
		b, off = b[n:], off+int64(n)
	}
	return nil
}

// writeOut hands a range of f to the disk. Linux reports a write error only once, so a later sync would not
// repeat the error that writeOut returns.
func (c *claim) writeOut(f *os.File, off int64, n int, wait bool) error {
	if err := c.s.writeOut(f, off, n, wait); err != nil {
		c.failed.Store(true)
		return &os.PathError{Op: "sync", Path: f.Name(), Err: err}
	}
	return nil
}

// next schedules a write that takes the time d at the configured rate, and returns how long to wait before it.
func (p *pace) next(d time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if p.due.Before(now) {
		p.due = now
	}
	p.due = p.due.Add(d)
	return p.due.Sub(now) - d
}

package faultfs

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// A content is the data of a file, with an undo log of the changes since its last sync.
type content struct {
	f       *os.File
	handles int // who has it open; the Disk's

	mu     sync.Mutex
	undo   []change
	synced int // how many changes are durable, of all there ever were
}

// A change stores the data that it replaced.
type change struct {
	length  int64 // of the file
	old     []part
	written int // how much was written to the one part there is; 0 if the length was changed
}

// A part of a file, up to its end.
type part struct {
	at   int64
	data []byte
}

const sector = 512 // is written whole, or not at all

func (c *content) length() (int64, error) {
	var st unix.Stat_t
	err := unix.Fstat(int(c.f.Fd()), &st)
	return st.Size, err
}

func (c *content) write(p []byte, at int64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	length, err := c.length()
	if err != nil {
		return err
	}
	old, err := c.read(at, max(0, min(length-at, int64(len(p)))))
	if err != nil {
		return err
	}
	c.undo = append(c.undo, change{length, []part{old}, len(p)})
	_, err = c.f.WriteAt(p, at)
	return err
}

func (c *content) read(at, n int64) (part, error) {
	p := part{at, make([]byte, n)}
	if _, err := c.f.ReadAt(p.data, at); err != nil && !errors.Is(err, io.EOF) {
		return part{}, err
	}
	return p, nil
}

// resize cuts the file there, or makes it longer.
func (c *content) resize(to int64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	length, err := c.length()
	if err != nil {
		return err
	}
	ch := change{length: length}
	// What is cut off is mostly a hole.
	for at := to; at < length; {
		from, err := unix.Seek(int(c.f.Fd()), at, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			break
		}
		if err != nil {
			return err
		}
		end, err := unix.Seek(int(c.f.Fd()), from, unix.SEEK_HOLE)
		if err != nil {
			return err
		}
		old, err := c.read(from, end-from)
		if err != nil {
			return err
		}
		ch.old, at = append(ch.old, old), end
	}
	c.undo = append(c.undo, ch)
	return c.f.Truncate(to)
}

// allocate takes the space, and makes the file longer unless keep is set.
func (c *content) allocate(at, n int64, keep bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	length, err := c.length()
	if err != nil {
		return err
	}
	c.undo = append(c.undo, change{length: length})
	mode := uint32(0)
	if keep {
		mode = unix.FALLOC_FL_KEEP_SIZE
	}
	return unix.Fallocate(int(c.f.Fd()), mode, at, n)
}

// sync makes durable what was done before it was called.
func (c *content) sync() error {
	c.mu.Lock()
	all := c.synced + len(c.undo)
	c.mu.Unlock()
	if err := unix.Fdatasync(int(c.f.Fd())); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if more := all - c.synced; more > 0 { // else another fsync came first
		c.undo, c.synced = c.undo[more:], all
	}
	return nil
}

func (c *content) dirty() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.undo) > 0
}

// cut undoes the unsynced changes, except perhaps the first ones. At least a part of the last
// change is always lost.
func (c *content) cut(r *rand.Rand) (lost int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.undo) == 0 {
		return 0, nil
	}
	first := r.IntN(len(c.undo))
	for i := len(c.undo) - 1; i >= first; i-- {
		ch := c.undo[i]
		if i == first && ch.written > 0 {
			ch = ch.torn(r)
		}
		if err := c.f.Truncate(ch.length); err != nil {
			return 0, fmt.Errorf("undo a write: %w", err)
		}
		for _, p := range ch.old {
			if _, err := c.f.WriteAt(p.data, p.at); err != nil {
				return 0, fmt.Errorf("undo a write: %w", err)
			}
		}
	}
	lost = len(c.undo) - first
	c.synced, c.undo = c.synced+len(c.undo), nil
	return lost, nil
}

// torn is the undo of a partial write, whose first sectors reached the disk.
func (ch change) torn(r *rand.Rand) change {
	old := ch.old[0]
	begin, end := old.at/sector, (old.at+int64(ch.written)-1)/sector // the last one is never done
	from := max(old.at, (begin+r.Int64N(end-begin+1))*sector)
	if from == old.at {
		return ch
	}
	rest := old.data[min(from-old.at, int64(len(old.data))):]
	return change{length: max(ch.length, from), old: []part{{from, rest}}}
}

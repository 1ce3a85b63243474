//go:build linux && amd64

package kernel

import (
	"bytes"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	diskSize = 16 << 30
	block    = 4096
	sector   = 512

	// GoodSync is how long a sync takes on a good disk.
	GoodSync = time.Millisecond
)

// A Disk has the files below Dir. Each write notes how to undo it, until a sync. A power cut keeps the
// first of these writes to each file, may tear the next at a sector, and undoes the others. For names, see
// [nameChange].
type Disk struct {
	Dir string

	SyncTime  time.Duration
	FailSyncs bool // with EIO; the writes that such a sync was for may be lost, or stranded
	// Before is called before each write, each change of a name and each sync. It may end the process.
	Before func(what, path string)
	// Undid, if set, hears of each change of a name that a power cut undoes.
	Undid func(from, to string)
	// Undone counts the writes and the names that power cuts have undone.
	Undone struct{ Writes, Names int }

	m             *Machine
	inodes        map[uint64]*inode
	dirty         []*inode
	stranded      map[*inode]*strandedPages
	names         []*nameChange // that are not synced, the oldest first
	changes       int           // of names, ever
	used, ballast int64
	buffer        []byte
}

type inode struct {
	name      string // its first, for people
	allocated int64
	removed   bool // it takes no space any more
	hidden    int  // its links that only a power cut brings back
	changed   time.Time
	lastName  int // the last change of names that a sync of it makes last

	fd     int // the kernel's own, while there is something to undo
	undo   []undo
	synced int // writes so far that are no more in undo
}

type undo struct {
	off, n, size int64  // size is that of the file before
	old          []byte // nil for zeros
}

func newDisk(m *Machine, dir string) *Disk {
	must(os.MkdirAll(dir, 0o700))
	must(os.Mkdir(dir+hiddenSuffix, 0o700))
	return &Disk{Dir: dir, SyncTime: GoodSync, m: m, inodes: map[uint64]*inode{}, stranded: map[*inode]*strandedPages{}}
}

func (d *Disk) has(path string) bool { return path == d.Dir || strings.HasPrefix(path, d.Dir+"/") }

// inodeAt returns nil if the disk has nothing at that path.
func (d *Disk) inodeAt(path string) *inode {
	var st unix.Stat_t
	if !d.has(path) || unix.Lstat(path, &st) != nil {
		return nil
	}
	if d.inodes[st.Ino] == nil {
		d.inodes[st.Ino] = &inode{name: path, changed: d.m.wall()}
	}
	return d.inodes[st.Ino]
}

// stat replaces what the tmpfs says of real times, and of space that it has not allocated.
func (d *Disk) stat(st *unix.Stat_t) {
	at := Epoch
	if n := d.inodes[st.Ino]; n != nil {
		at = n.changed
		st.Nlink = st.Nlink - uint64(n.hidden)
		st.Blocks = n.allocated / sector
	}
	st.Mtim = unix.NsecToTimespec(at.UnixNano())
	st.Ctim, st.Atim = st.Mtim, st.Mtim
}

// Free is how many bytes can still be written.
func (d *Disk) Free() int64 { return max(0, diskSize-d.used-d.ballast) }

// Fill is another program that writes until so many bytes are left. free deletes what that has written.
func (d *Disk) Fill(left int64) (free func()) {
	more := max(0, d.Free()-left)
	d.ballast += more
	return func() { d.ballast -= more }
}

// allocate gives a file the space up to end, if there is enough.
func (d *Disk) allocate(n *inode, end int64) bool {
	more := (end+block-1)/block*block - n.allocated
	if more > 0 && !n.removed {
		if more > d.Free() {
			return false
		}
		n.allocated, d.used = n.allocated+more, d.used+more
	}
	return true
}

// truncate lasts at once, and so do the writes before it.
func (d *Disk) truncate(n *inode, size int64) {
	d.settle(n, n.synced+len(n.undo))
	d.unstrand(n, size, diskSize, false)
	less := max(0, n.allocated-(size+block-1)/block*block)
	n.allocated -= less
	if !n.removed {
		d.used -= less
	}
}

func (d *Disk) write(fd int, f *openFile, c *call) (uintptr, errno) {
	n, u := f.node, undo{off: int64(c.A[3]), n: int64(c.A[2]), size: sizeOf(fd)}
	if f.appends {
		u.off = u.size
	} else if c.Trap == unix.SYS_WRITE {
		u.off, _ = unix.Seek(fd, 0, unix.SEEK_CUR)
	}
	if !d.allocate(n, u.off+u.n) {
		return 0, unix.ENOSPC
	}
	if len(n.undo) == 0 {
		if n.fd == 0 {
			var err error
			n.fd, err = unix.Open("/proc/self/fd/"+strconv.Itoa(fd), unix.O_RDWR, 0)
			must(err)
		}
		d.dirty = append(d.dirty, n)
	}
	d.unstrand(n, u.off, u.off+u.n, false)
	// The buffer serves the trace first: the caller's may be on its stack.
	d.buffer = append(d.buffer[:0], bytesAt(c, 1)...)
	d.m.w.note(d.buffer)
	got, _ := unix.Pread(n.fd, d.buffer, u.off)
	if old := d.buffer[:max(0, got)]; bytes.Count(old, []byte{0}) < len(old) {
		u.old = slices.Clone(old)
	}
	n.undo, n.changed = append(n.undo, u), d.m.wall()
	return pass(c)
}

// sync makes last what was written to the file before the call, or to the whole disk.
func (d *Disk) sync(p *Process, n *inode, whole bool) errno {
	nodes, names := []*inode{n}, n.lastName
	if whole {
		nodes, names = slices.Clone(d.dirty), d.changes
	}
	upTo := make([]int, len(nodes))
	for i, n := range nodes {
		upTo[i] = n.synced + len(n.undo)
	}
	for took := time.Duration(0); took < d.SyncTime; { // the disk may recover meanwhile
		step := min(d.SyncTime-took, 100*time.Millisecond)
		p.await(step)
		took += step
	}
	if d.FailSyncs {
		switch d.m.w.rand.IntN(3) {
		case 0:
			d.lose(n)
		case 1:
			d.strand(n)
		}
		return unix.EIO
	}
	for i, n := range nodes {
		d.settle(n, upTo[i])
	}
	d.settleNames(names)
	return 0
}

// settle makes the first writes of a file last.
func (d *Disk) settle(n *inode, upTo int) {
	if upTo <= n.synced {
		return
	}
	n.undo, n.synced = n.undo[upTo-n.synced:], upTo
	if len(n.undo) > 0 {
		return
	}
	n.undo, d.dirty = nil, slices.DeleteFunc(d.dirty, func(x *inode) bool { return x == n })
	if n.synced < 10 { // a file that is written often keeps the descriptor
		unix.Close(n.fd)
		n.fd = 0
	}
}

// lose undoes the last writes to a file that were not synced.
func (d *Disk) lose(n *inode) {
	r := d.m.w.rand
	keep := r.IntN(2) * r.IntN(len(n.undo)+1)
	for i := len(n.undo) - 1; i >= keep; i-- {
		u, torn := n.undo[i], int64(0)
		if i == keep && r.IntN(2) == 0 {
			torn = max(0, (u.off+r.Int64N(u.n+1))/sector*sector-u.off)
		}
		old := append(u.old, make([]byte, max(0, min(u.n, u.size-u.off)-int64(len(u.old))))...)
		unix.Pwrite(n.fd, old[min(torn, int64(len(old))):], u.off+torn)
		if u.off+u.n > u.size {
			must(unix.Ftruncate(n.fd, max(u.size, u.off+torn)))
		}
		d.Undone.Writes++
	}
	d.settle(n, n.synced+len(n.undo))
}

func (d *Disk) powerCut() {
	for _, n := range slices.Clone(d.dirty) {
		d.lose(n)
	}
	for n := range d.stranded {
		d.unstrand(n, 0, diskSize, true)
	}
	d.loseNames()
	d.Recount()
}

// Package faultfs is a disk that has faults: a directory, mounted elsewhere by FUSE
// as a file system that stalls, is slow, full or broken, and forgets at a power cut
// what was not synced.
//
// What a power cut leaves: names are durable at once and in order, as if a journal
// were committed after each change. The content of a file is what it was at its
// last fsync. The disk may also have kept the first changes since then, and the first sectors of
// the next write. A failed fsync makes nothing durable, and a later one all.
//
// The machine itself writes on as it likes: a Disk does not outlive its process.
package faultfs

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	fusefs "github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// Trouble is what is wrong with a disk; nothing, if zero.
type Trouble struct {
	Stall bool          // no fsync ends before this is over
	Delay time.Duration // each fsync takes so much longer
	Fail  bool          // writes and fsyncs end with EIO
	Size  int64         // of the whole disk, in bytes; 0: that of the machine's. A file takes its length
}

// A Disk is a mounted directory. Its methods may be used at the same time.
type Disk struct {
	store, at string
	server    *fuse.Server
	root      *node

	growing sync.Mutex // while room is looked for and taken

	mu      sync.Mutex
	rand    *rand.Rand
	files   map[uint64]*content // by inode: open, or with something to forget
	trouble Trouble
	over    chan struct{} // closed when trouble is another one
	hits    int
}

// Mount shows the directory store as a disk in the directory at. It takes root and
// /dev/fuse. The seed decides what power cuts leave.
func Mount(store, at string, seed uint64) (*Disk, error) {
	d := &Disk{store: store, at: at, rand: rand.New(rand.NewPCG(seed, 2)), files: map[uint64]*content{}, over: make(chan struct{})}
	loop, err := fusefs.NewLoopbackRoot(store)
	if err != nil {
		return nil, err
	}
	d.root = &node{LoopbackNode: loop.(*fusefs.LoopbackNode), d: d}
	// go-fuse's own ways to mount take another program, or hand the device to all
	// children: those would keep the mount of a crashed run alive, and hang in it.
	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/fuse: %w", err)
	}
	const most = 128 << 10 // bytes in a request
	how := fmt.Sprintf("fd=%d,rootmode=40000,user_id=%d,group_id=%d,max_read=%d", fd, os.Getuid(), os.Getgid(), most)
	if err := unix.Mount("faultfs", at, "fuse.faultfs", unix.MS_NOSUID|unix.MS_NODEV, how); err != nil {
		return nil, errors.Join(fmt.Errorf("mount a disk: %w", err), unix.Close(fd))
	}
	long := time.Hour // nobody else changes anything
	d.server, err = fusefs.Mount(fmt.Sprint("/dev/fd/", fd), d.root, &fusefs.Options{EntryTimeout: &long, AttrTimeout: &long, MountOptions: fuse.MountOptions{
		MaxWrite: most, DisableXAttrs: true, ExplicitDataCacheControl: true,
	}})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("serve a disk: %w", err), Unmount(at))
	}
	return d, nil
}

// Unmount removes a mount even if it is in use, or its server is gone.
func Unmount(at string) error {
	if err := unix.Unmount(at, unix.MNT_FORCE|unix.MNT_DETACH); err != nil {
		return fmt.Errorf("unmount %s: %w", at, err)
	}
	return nil
}

// Close unmounts the disk. What is in the store stays.
func (d *Disk) Close() error {
	d.Set(Trouble{})
	if err := Unmount(d.at); err != nil {
		return err
	}
	d.server.Wait()
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, c := range d.files {
		c.f.Close()
	}
	return nil
}

// Set makes t the trouble that the disk has from now on.
func (d *Disk) Set(t Trouble) {
	d.mu.Lock()
	defer d.mu.Unlock()
	close(d.over)
	d.trouble, d.over, d.hits = t, make(chan struct{}), 0
}

// Hits counts the writes and fsyncs that the trouble has affected.
func (d *Disk) Hits() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.hits
}

// Used is the length of all files.
func (d *Disk) Used() (n int64, err error) {
	err = filepath.WalkDir(d.store, func(_ string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return gone(err)
		}
		i, err := e.Info()
		if err == nil {
			n += i.Size()
		}
		return gone(err)
	})
	return n, err
}

// gone ignores files that were removed meanwhile.
func gone(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// Cut is the power cut: it drops what was not synced, and says how many changes that
// were. The processes that used the disk must have ended.
func (d *Disk) Cut() (lost int, err error) {
	d.mu.Lock()
	for ino, c := range d.files {
		n, cerr := c.cut(d.rand)
		lost, err = lost+n, errors.Join(err, cerr)
		d.tidy(ino)
	}
	d.mu.Unlock()
	forget(d.root.EmbeddedInode())
	return lost, err
}

// forget drops the kernel's caches of the disk.
func forget(n *fusefs.Inode) {
	n.NotifyContent(0, 0) // an error: it knows nothing of it
	for _, c := range n.Children() {
		forget(c)
	}
}

// suffer applies the current trouble to a write or an fsync.
func (d *Disk) suffer(sync bool) syscall.Errno {
	for {
		d.mu.Lock()
		t, over := d.trouble, d.over
		if t.Fail || sync && (t.Stall || t.Delay > 0) {
			d.hits++
		}
		d.mu.Unlock()
		if sync && t.Stall {
			<-over
			continue
		}
		if sync {
			time.Sleep(t.Delay)
		}
		if t.Fail {
			return syscall.EIO
		}
		return 0
	}
}

// free is how much can still be written, if the disk has a size of its own.
func (d *Disk) free() (free, size int64, limited bool) {
	d.mu.Lock()
	size = d.trouble.Size
	d.mu.Unlock()
	if size == 0 {
		return 0, 0, false
	}
	used, err := d.Used()
	if err != nil {
		return 0, size, true
	}
	return max(0, size-used), size, true
}

// grow does something that makes c as long as end, if there is room.
func (d *Disk) grow(c *content, end int64, do func() error) syscall.Errno {
	length, err := c.length()
	if err != nil {
		return fusefs.ToErrno(err)
	}
	if more := end - length; more > 0 {
		d.growing.Lock()
		defer d.growing.Unlock()
		if free, _, limited := d.free(); limited && free < more {
			d.mu.Lock()
			d.hits++
			d.mu.Unlock()
			return syscall.ENOSPC
		}
	}
	return fusefs.ToErrno(do())
}

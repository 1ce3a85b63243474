package faultfs

import (
	"context"
	"os"
	"path/filepath"
	"syscall"

	fusefs "github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// A node is a file or directory of the mount. What changes contents goes through
// the Disk, the rest as it is to the store.
type node struct {
	*fusefs.LoopbackNode
	d *Disk
}

// WrapChild has every file below a node be one too.
func (n *node) WrapChild(_ context.Context, ops fusefs.InodeEmbedder) fusefs.InodeEmbedder {
	return &node{LoopbackNode: ops.(*fusefs.LoopbackNode), d: n.d}
}

// path is where the store has the node, or a file in it.
func (n *node) path(name string) string { return filepath.Join(n.d.store, n.Path(n.Root()), name) }

func (n *node) Open(context.Context, uint32) (fusefs.FileHandle, uint32, syscall.Errno) {
	h, err := n.d.open(n.path(""))
	if err != nil {
		return nil, 0, fusefs.ToErrno(err)
	}
	return h, fuse.FOPEN_KEEP_CACHE, 0 // nobody but the kernel changes it, and Cut says so
}

func (n *node) Create(ctx context.Context, name string, flags, mode uint32, out *fuse.EntryOut) (*fusefs.Inode, fusefs.FileHandle, uint32, syscall.Errno) {
	child, raw, _, errno := n.LoopbackNode.Create(ctx, name, flags, mode, out)
	if errno != 0 {
		return nil, nil, 0, errno
	}
	raw.(fusefs.FileReleaser).Release(ctx)
	h, err := n.d.open(n.path(name))
	if err != nil {
		return nil, nil, 0, fusefs.ToErrno(err)
	}
	return child, h, 0, 0
}

// Tmpfile would make a file that no Disk knows.
func (n *node) Tmpfile(context.Context, uint32, uint32, *fuse.EntryOut) (*fusefs.Inode, fusefs.FileHandle, uint32, syscall.Errno) {
	return nil, nil, 0, syscall.EOPNOTSUPP
}

func (n *node) Setattr(ctx context.Context, f fusefs.FileHandle, in *fuse.SetAttrIn, out *fuse.AttrOut) syscall.Errno {
	if size, ok := in.GetSize(); ok {
		h, opened := f.(*handle)
		if !opened {
			var err error
			if h, err = n.d.open(n.path("")); err != nil {
				return fusefs.ToErrno(err)
			}
			defer h.Release(ctx)
		}
		if errno := n.d.grow(h.c, int64(size), func() error { return h.c.resize(int64(size)) }); errno != 0 {
			return errno
		}
		in.Valid &^= fuse.FATTR_SIZE
	}
	return n.LoopbackNode.Setattr(ctx, f, in, out)
}

func (n *node) Unlink(ctx context.Context, name string) syscall.Errno {
	defer n.d.replace(n.path(name))()
	return n.LoopbackNode.Unlink(ctx, name)
}

func (n *node) Rename(ctx context.Context, name string, to fusefs.InodeEmbedder, newName string, flags uint32) syscall.Errno {
	if dir, ok := to.(*node); ok {
		defer n.d.replace(dir.path(newName))()
	}
	return n.LoopbackNode.Rename(ctx, name, to, newName, flags)
}

func (n *node) Statfs(ctx context.Context, out *fuse.StatfsOut) syscall.Errno {
	errno := n.LoopbackNode.Statfs(ctx, out)
	if free, size, limited := n.d.free(); limited && errno == 0 {
		block := uint64(out.Bsize)
		out.Blocks = uint64(size) / block
		out.Bavail = min(out.Bavail, uint64(free)/block)
		out.Bfree = out.Bavail
	}
	return errno
}

// open returns a new handle of the content of a file in the store.
func (d *Disk) open(path string) (*handle, error) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		f.Close()
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.files[st.Ino]
	if c == nil {
		c = &content{f: f}
		d.files[st.Ino] = c
	} else {
		f.Close()
	}
	c.handles++
	return &handle{d: d, c: c, ino: st.Ino}, nil
}

// replace is called before a name is removed. Call the function that it returns afterwards.
func (d *Disk) replace(path string) func() {
	var st unix.Stat_t
	if err := unix.Lstat(path, &st); err != nil {
		return func() {} // there is none
	}
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.tidy(st.Ino)
	}
}

// tidy closes a content that has no name and no user, or no user and nothing to
// forget. d.mu is held.
func (d *Disk) tidy(ino uint64) {
	c := d.files[ino]
	if c == nil || c.handles > 0 {
		return
	}
	var st unix.Stat_t
	if c.dirty() && unix.Fstat(int(c.f.Fd()), &st) == nil && st.Nlink > 0 {
		return
	}
	c.f.Close()
	delete(d.files, ino)
}

// A handle is an open file.
type handle struct {
	d   *Disk
	c   *content
	ino uint64
}

func (h *handle) Read(_ context.Context, p []byte, at int64) (fuse.ReadResult, syscall.Errno) {
	return fuse.ReadResultFd(h.c.f.Fd(), at, len(p)), 0
}

func (h *handle) Write(_ context.Context, p []byte, at int64) (uint32, syscall.Errno) {
	if errno := h.d.suffer(false); errno != 0 {
		return 0, errno
	}
	if errno := h.d.grow(h.c, at+int64(len(p)), func() error { return h.c.write(p, at) }); errno != 0 {
		return 0, errno
	}
	return uint32(len(p)), 0
}

func (h *handle) Allocate(_ context.Context, at, n uint64, mode uint32) syscall.Errno {
	if mode&^unix.FALLOC_FL_KEEP_SIZE != 0 {
		return syscall.EOPNOTSUPP
	}
	return h.d.grow(h.c, int64(at+n), func() error { return h.c.allocate(int64(at), int64(n), mode != 0) })
}

func (h *handle) Fsync(context.Context, uint32) syscall.Errno {
	if errno := h.d.suffer(true); errno != 0 {
		return errno
	}
	return fusefs.ToErrno(h.c.sync())
}

func (h *handle) Getattr(_ context.Context, out *fuse.AttrOut) syscall.Errno {
	var st syscall.Stat_t
	err := syscall.Fstat(int(h.c.f.Fd()), &st)
	out.FromStat(&st)
	return fusefs.ToErrno(err)
}

func (h *handle) Release(context.Context) syscall.Errno {
	h.d.mu.Lock()
	defer h.d.mu.Unlock()
	h.c.handles--
	h.d.tidy(h.ino)
	return 0
}

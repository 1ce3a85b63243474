//go:build linux && amd64

package kernel

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Files are real, on a tmpfs, since bbolt maps them. The calls that change a disk also go to that Disk,
// which notes how to undo them. The real kernel does all else.

type openFile struct {
	node    *inode // nil unless it is on the machine's disk
	appends bool
	listing *[]byte // what is left to read of /proc/self/fd
}

func (p *Process) fileCall(c *call) (uintptr, errno) {
	d, fd := p.m.Disk, int(int32(c.A[0]))
	f := p.files[fd]
	onDisk := f != nil && f.node != nil
	switch c.Trap {
	case unix.SYS_OPENAT:
		return p.open(c)
	case unix.SYS_CLOSE:
		delete(p.files, fd)
	case unix.SYS_GETDENTS64:
		if f != nil && f.listing != nil {
			n := copy(bytesAt(c, 1)[:c.A[2]&^31], *f.listing)
			*f.listing = (*f.listing)[n:]
			return uintptr(n), 0
		}
	case unix.SYS_READLINKAT:
		if ofTheHost(stringAt(c, 1)) {
			return 0, unix.ENOENT
		}
	case unix.SYS_MKDIRAT:
		return p.changeName(c, "", pathAt(c, 0))
	case unix.SYS_SYMLINKAT:
		return p.changeName(c, "", pathAt(c, 1))
	case unix.SYS_LINKAT:
		return p.changeName(c, "", pathAt(c, 2))
	case unix.SYS_UNLINKAT:
		return p.changeName(c, pathAt(c, 0), "")
	case unix.SYS_RENAMEAT, unix.SYS_RENAMEAT2:
		return p.changeName(c, pathAt(c, 0), pathAt(c, 2))
	case unix.SYS_WRITE, unix.SYS_PWRITE64:
		if onDisk {
			p.before("write", f.node.name)
			return d.write(fd, f, c)
		}
	case unix.SYS_FALLOCATE: // the tmpfs would fill the space with zeros
		end := int64(c.A[2] + c.A[3])
		p.await(time.Duration(1 + p.m.w.rand.IntN(1e6))) // others may take the space meanwhile
		if onDisk && !d.allocate(f.node, end) {
			return 0, unix.ENOSPC
		}
		if c.A[1] == 0 && end > sizeOf(fd) {
			must(unix.Ftruncate(fd, end))
		}
		return 0, 0
	case unix.SYS_FTRUNCATE:
		if onDisk && int64(c.A[1]) < sizeOf(fd) {
			d.truncate(f.node, int64(c.A[1]))
		}
	case unix.SYS_FSYNC, unix.SYS_FDATASYNC, unix.SYS_SYNCFS:
		if !onDisk {
			return 0, 0
		}
		p.before("sync", f.node.name)
		return 0, d.sync(p, f.node, c.Trap == unix.SYS_SYNCFS)
	case unix.SYS_FADVISE64:
		if onDisk && c.A[3] == unix.FADV_DONTNEED {
			d.unstrand(f.node, int64(c.A[1]), int64(c.A[1]+cmp.Or(c.A[2], diskSize)), true)
		}
	case unix.SYS_FCNTL, unix.SYS_FLOCK:
		return p.lock(c)
	case unix.SYS_MMAP:
		r, err := pass(c)
		if err == 0 {
			p.maps = append(p.maps, [2]uintptr{r, c.A[1]})
		}
		return r, err
	case unix.SYS_MUNMAP:
		p.maps = slices.DeleteFunc(p.maps, func(x [2]uintptr) bool { return x[0] == c.A[0] })
	case unix.SYS_STATFS, unix.SYS_FSTATFS:
		r, err := pass(c)
		free := int64(diskSize)
		if onDisk || (c.Trap == unix.SYS_STATFS && d.has(stringAt(c, 0))) {
			free = d.Free()
		}
		*(*unix.Statfs_t)(ptr(c, 1)) = unix.Statfs_t{Type: unix.EXT4_SUPER_MAGIC, Bsize: block, Blocks: diskSize / block,
			Bfree: uint64(free / block), Bavail: uint64(free / block), Files: 1 << 20, Ffree: 1 << 19}
		return r, err
	case unix.SYS_FSTAT:
		r, err := pass(c)
		d.stat((*unix.Stat_t)(ptr(c, 1)))
		return r, err
	case unix.SYS_NEWFSTATAT:
		r, err := pass(c)
		d.stat((*unix.Stat_t)(ptr(c, 2)))
		if share := p.m.w.Share; share != "" && stringAt(c, 1) == share {
			(*unix.Stat_t)(ptr(c, 2)).Dev++
		}
		return r, err
	case unix.SYS_UTIMENSAT:
		if n := d.inodeAt(pathAt(c, 0)); n != nil && c.A[2] != 0 {
			n.changed = time.Unix((*[2]unix.Timespec)(ptr(c, 2))[1].Unix())
		}
	}
	return pass(c)
}

func sizeOf(fd int) int64 {
	var st unix.Stat_t
	must(unix.Fstat(fd, &st))
	return st.Size
}

// pathAt returns the absolute path that the arguments i and i+1 name: a directory, and a path below it.
func pathAt(c *call, i int) string {
	path := stringAt(c, i+1)
	if dir := int(int32(c.A[i])); dir != unix.AT_FDCWD && !filepath.IsAbs(path) {
		above, _ := os.Readlink("/proc/self/fd/" + strconv.Itoa(dir))
		return filepath.Join(above, path)
	}
	return filepath.Clean(path)
}

// before calls the disk's hook, and never returns if that has ended the process.
func (p *Process) before(what, path string) {
	if f := p.m.Disk.Before; f != nil {
		f(what, path)
		if p.dead {
			select {}
		}
	}
}

// lock waits for the lock of a file in simulated time. The real kernel would stop all machines.
func (p *Process) lock(c *call) (uintptr, errno) {
	switch {
	case c.Trap == unix.SYS_FCNTL && c.A[1] == unix.F_OFD_SETLKW:
		c.A[1] = unix.F_OFD_SETLK
	case c.Trap == unix.SYS_FLOCK && c.A[1]&unix.LOCK_NB == 0:
		c.A[1] |= unix.LOCK_NB
	default:
		return pass(c)
	}
	for ; ; p.await(10 * time.Millisecond) {
		if r, err := pass(c); err != unix.EAGAIN {
			return r, err
		}
	}
}

// ofTheHost reports whether the real file at that path would differ between hosts or runs.
func ofTheHost(path string) bool {
	return strings.HasPrefix(path, "/proc/") || strings.HasPrefix(path, "/sys/") || strings.HasPrefix(path, "/etc/")
}

func (p *Process) open(c *call) (uintptr, errno) {
	d, path, flags := p.m.Disk, pathAt(c, 0), int(c.A[2])
	if p.m.NoFiles {
		return 0, unix.EMFILE
	}
	if ofTheHost(path) {
		return p.openProc(path)
	}
	var r uintptr
	var err errno
	if flags&unix.O_CREAT != 0 && d.has(path) && d.inodeAt(path) == nil {
		r, err = p.changeName(c, "", path)
	} else {
		r, err = pass(c)
	}
	if err != 0 {
		return 0, err
	}
	f := &openFile{node: d.inodeAt(path), appends: flags&unix.O_APPEND != 0}
	p.files[int(r)] = f
	if f.node != nil && flags&unix.O_TRUNC != 0 {
		d.truncate(f.node, 0)
	} else if st := new(unix.Stat_t); f.node == nil && flags&(unix.O_WRONLY|unix.O_RDWR) != 0 && unix.Fstat(int(r), st) == nil {
		d.inodes[st.Ino] = &inode{changed: p.m.wall()} // for stat alone
	}
	return r, 0
}

func (p *Process) openProc(path string) (uintptr, errno) {
	f, text := &openFile{}, ""
	switch path {
	case "/proc/uptime":
		text = fmt.Sprintf("%.2f 0.00\n", p.m.uptime().Seconds())
	case "/proc/sys/kernel/random/boot_id":
		text = fmt.Sprintf("%04x%04x-0000-4000-8000-000000000000\n", slices.Index(p.m.w.machines, p.m), p.m.boots)
	case "/etc/hosts":
		text = "127.0.0.1 localhost\n"
	case "/proc/self/fd":
		f.listing = new([]byte)
		for _, fd := range p.fds {
			entry := [32]byte{0: 1, 16: 32} // a dirent: its inode, its length
			copy(entry[19:], strconv.Itoa(fd))
			*f.listing = append(*f.listing, entry[:]...)
		}
	default:
		return 0, unix.ENOENT
	}
	fd, err := unix.MemfdCreate("proc", 0)
	must(err)
	unix.Pwrite(fd, []byte(text), 0)
	p.files[fd] = f
	return uintptr(fd), 0
}

// closeFiles ends the locks of a dead process. The overlay runs no finalizers, so nobody closes a
// descriptor a second time.
func (p *Process) closeFiles() {
	for fd := range p.files {
		unix.Close(fd)
	}
	for _, x := range p.maps {
		unix.Syscall(unix.SYS_MUNMAP, x[0], x[1], 0)
	}
}

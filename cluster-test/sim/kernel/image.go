//go:build linux && amd64

package kernel

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// Recount finds out how much of the disk is used. Call it after a change of its files by no process of its
// machine, which must be off for that.
func (d *Disk) Recount() {
	defer outside()()
	for _, n := range d.inodes {
		n.removed = true
	}
	d.used = 0
	must(filepath.WalkDir(d.Dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		if n := d.inodeAt(path); n.removed && info.Mode().IsRegular() {
			n.allocated = min(n.allocated, (info.Size()+block-1)/block*block)
			n.removed, d.used = false, d.used+n.allocated
		}
		return nil
	}))
}

// An Image is all that a disk had at one instant, as in the snapshot of a virtual machine.
type Image struct {
	dir    string
	inodes map[uint64]*inode
}

// Image copies the disk, with what was not synced.
func (d *Disk) Image() *Image {
	defer outside()()
	dir, err := os.MkdirTemp(d.m.Dir, "image")
	must(err)
	im, linked := &Image{dir, map[uint64]*inode{}}, map[*inode]string{}
	must(filepath.WalkDir(d.Dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || path == d.Dir {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		n, to := d.inodeAt(path), dir+strings.TrimPrefix(path, d.Dir)
		switch target, _ := os.Readlink(path); {
		case e.IsDir():
			return os.Mkdir(to, info.Mode().Perm())
		case target != "":
			return os.Symlink(target, to)
		case linked[n] != "":
			return os.Link(linked[n], to)
		case info.Mode().IsRegular():
			linked[n], im.inodes[copySparse(path, to, info)] = to, &inode{name: path, allocated: n.allocated, changed: n.changed}
		}
		return nil
	}))
	return im
}

// copySparse copies a file without its holes, and returns the inode of the copy.
func copySparse(from, to string, info fs.FileInfo) uint64 {
	out, err := unix.Open(to, unix.O_WRONLY|unix.O_CREAT, uint32(info.Mode().Perm()))
	must(err)
	defer unix.Close(out)
	for _, e := range Extents(from) {
		_, err := unix.Pwrite(out, e.Data, e.At)
		must(err)
	}
	var st unix.Stat_t
	must(unix.Ftruncate(out, info.Size()))
	must(unix.Fstat(out, &st))
	return st.Ino
}

// An Extent is a part of a file that was written.
type Extent struct {
	At   int64
	Data []byte
}

// Extents reads a file without its holes. A log of etcd is mostly one hole.
func Extents(path string) (all []Extent) {
	defer outside()()
	fd, err := unix.Open(path, unix.O_RDONLY, 0)
	must(err)
	defer unix.Close(fd)
	for end := int64(0); ; {
		at, err := unix.Seek(fd, end, unix.SEEK_DATA)
		if err != nil {
			return all
		}
		end, _ = unix.Seek(fd, at, unix.SEEK_HOLE)
		all = append(all, Extent{at, make([]byte, end-at)})
		_, err = unix.Pread(fd, all[len(all)-1].Data, at)
		must(err)
	}
}

// Replace makes the disk that image, which is used up; or an empty one, for nil. The machine must be off.
func (d *Disk) Replace(im *Image) {
	defer outside()()
	must(os.RemoveAll(d.Dir))
	d.inodes = map[uint64]*inode{}
	if im == nil {
		must(os.Mkdir(d.Dir, 0o700))
	} else {
		must(os.Rename(im.dir, d.Dir))
		d.inodes = im.inodes
	}
	d.Recount()
}

//go:build linux && amd64

package kernel

import (
	"maps"

	"golang.org/x/sys/unix"
)

// After a failed sync Linux may call the pages clean, although the disk does not have them. Programs read them until the
// cache drops them, and no later sync writes them, unless the program writes there again. A page here is one
// sector, the least that a file system tracks.
type strandedPages struct {
	fd     int
	onDisk map[int64][]byte // by the offset of the page
}

// strand loses writes to a file like a power cut, but leaves them in the cache.
func (d *Disk) strand(n *inode) {
	if len(n.undo) == 0 {
		return
	}
	if d.stranded[n] == nil {
		fd, err := unix.Dup(n.fd)
		must(err)
		d.stranded[n] = &strandedPages{fd, map[int64][]byte{}}
	}
	s, size, cached := d.stranded[n], sizeOf(n.fd), map[int64][]byte{}
	for _, u := range n.undo {
		for at := u.off / sector * sector; at < u.off+u.n; at += sector {
			cached[at] = s.read(at)
		}
	}
	d.lose(n)
	must(unix.Ftruncate(s.fd, size))
	for at, page := range cached {
		s.onDisk[at] = s.read(at)
		s.write(at, page)
	}
}

func (s *strandedPages) read(at int64) []byte {
	page := make([]byte, sector)
	unix.Pread(s.fd, page, at)
	return page
}

func (s *strandedPages) write(at int64, page []byte) {
	unix.Pwrite(s.fd, page[:max(0, min(sector, sizeOf(s.fd)-at))], at)
}

// unstrand ends that state for the pages that touch a range of the file. With drop they are read from the disk again.
func (d *Disk) unstrand(n *inode, from, to int64, drop bool) {
	s := d.stranded[n]
	if s == nil {
		return
	}
	maps.DeleteFunc(s.onDisk, func(at int64, page []byte) bool {
		touched := at+sector > from && at < to
		if touched && drop {
			s.write(at, page)
		}
		return touched
	})
	if len(s.onDisk) == 0 {
		unix.Close(s.fd)
		delete(d.stranded, n)
	}
}

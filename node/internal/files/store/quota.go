package store

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/text"
)

// Config.Space counts all that takes disk space, an inode or memory:
//   - Each file, directory and link takes whole blocks, and at least one. Equal files of one name are
//     one file on the disk, and count once.
//   - Each name in each version takes nameBytes, and its line of the list twice: on the disk, and in memory.
const (
	block     = 4096
	nameBytes = 1024
)

func roundToBlocks(size int64) int64 { return (size + block - 1) / block * block }

// fileCost is the quota charge for the file, directory or link itself.
func (e *entry) fileCost() int64 { return max(block, roundToBlocks(min(e.Size, 1<<62))) }

// nameCost is the quota charge for e in each version that lists it.
func (e *entry) nameCost() int64 {
	if e.isFile() {
		return nameBytes + 2*e.lineBytes()
	}
	return nameBytes + 2*e.lineBytes() + block
}

// lineBytes is about the length of e's line in a list. The hashes need not be known yet.
func (e *entry) lineBytes() int64 {
	n := int64(len(`{"path":""}`)) + (e.Size/partSize+min(e.Size%partSize, 1))*sha256.Size*4/3
	for _, text := range []string{e.Path, e.Link} {
		for i := range len(text) {
			n++
			if text[i] < ' ' {
				n += int64(len(`u0000`))
			}
		}
	}
	return n
}

// A listLimiter refuses a list while it grows, before its entries fill the memory.
type listLimiter struct{ entries, bytes int64 }

func (l *listLimiter) add(e *entry) error {
	l.entries++
	l.bytes += e.lineBytes()
	switch {
	case l.entries > maxEntries:
		return errTooMany()
	case l.bytes > maxList:
		return errListTooLong()
	}
	return nil
}

// usedBytes returns the quota charge of all versions that are not being built, except the given partial version.
func (s *Store) usedBytes(exceptName, exceptSum string) (bytes int64) {
	lists := map[string][]List{}
	s.lock("", false)
	for name, vs := range s.names {
		for _, t := range vs.trees() {
			isExcepted := name == exceptName && t.sum == exceptSum
			if t.complete || (vs.pins[t.sum] == 0 && !isExcepted) {
				lists[name] = append(lists[name], t.list)
			}
		}
	}
	s.mu.Unlock()
	for _, all := range lists {
		seen := map[identity]bool{}
		for _, l := range all {
			for i := range l {
				e := &l[i]
				bytes += e.nameCost()
				if id := e.identity(); e.isFile() && !seen[id] {
					bytes, seen[id] = bytes+e.fileCost(), true
				}
			}
		}
	}
	return bytes
}

// addNames reserves what the entries need apart from the contents of their files.
func (res *reservation) addNames(l List) error {
	var cost, links int64
	for i := range l {
		cost += l[i].nameCost()
		if l[i].Link != "" {
			links++
		}
	}
	// A name is on the disk twice: in the list, and in its directory. A long target of a link takes a block.
	err := res.add(cost, int64(len(l))*nameBytes, int64(len(l)))
	if err == nil {
		res.expectLinks(links)
	}
	return err
}

// addFile reserves the space for a new file.
func (res *reservation) addFile(e *entry) error {
	return res.add(e.fileCost(), e.fileCost()-roundToBlocks(min(e.Size, 1<<62)), 1)
}

// checkMinSize refuses a list that is too large even for an empty store, so that nobody waits for its hashes.
func (s *Store) checkMinSize(l List) error {
	var names, largest int64
	for i := range l {
		names += l[i].nameCost()
		if l[i].isFile() {
			largest = max(largest, l[i].fileCost())
		}
	}
	if s.cfg.Space > 0 && names+largest > s.cfg.Space {
		return errOverLimit(fmt.Sprintf("at least %s are needed", text.Size(names+largest)), s.cfg.Space)
	}
	return nil
}

func errOverLimit(cause string, limit int64) error {
	return errNoSpace(cause+", and the limit is "+text.Size(limit),
		"raise files.space, or the application's setting files; or remove a name: peer files rm NAME")
}

// Upper bounds of the disk space and inodes that files leave free; see minFree.
const (
	freeBytes  = 1 << 30
	freeInodes = 1024
)

// minFree returns how many bytes and inodes of a disk must stay free. A member rejects writes when the WAL's disk is
// nearly full, so on that disk files stop well before that.
func minFree(f disk.Free, hasWAL bool) (bytes, inodes int64) {
	share := int64(16)
	if hasWAL {
		share = 4
	}
	bytes, inodes = freeBytes, freeInodes
	if f.Size > 0 {
		bytes = min(bytes, f.Size/share)
	}
	if f.Inodes > 0 {
		inodes = min(inodes, f.Inodes/share)
	}
	return bytes, inodes
}

// sharesDiskWithWAL reports whether the WAL may be on the store's disk. It also compares the sizes, since the
// subvolumes of one disk have different device numbers.
func (s *Store) sharesDiskWithWAL() bool {
	own, err1 := os.Stat(s.cfg.Dir)
	log, err2 := os.Stat(s.cfg.WALDir)
	a, err3 := disk.FreeSpace(s.cfg.Dir)
	b, err4 := disk.FreeSpace(s.cfg.WALDir)
	if errors.Join(err1, err2, err3, err4) != nil {
		return true
	}
	return stampOf(own).device == stampOf(log).device || a.Size == b.Size
}

package store

import (
	"crypto/sha256"
	"fmt"
	"os"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/filekeys"
)

// Config.Space counts all that takes disk space, an inode or memory:
//   - Each file, directory and link takes whole blocks, and at least one. Equal files of one name are
//     one file on the disk, and count once.
//   - Each name in each version takes nameBytes, and its line of the list twice: on the disk, and in memory.
const (
	block     = 4096
	nameBytes = 1024
)

func blocks(size int64) int64 { return (size + block - 1) / block * block }

// fileCost is what the file, directory or link of e counts.
func (e *entry) fileCost() int64 { return max(block, blocks(min(e.Size, 1<<62))) }

// nameCost is what e counts in each version that lists it.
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

// A meter refuses a list while it grows, before its entries fill the memory.
type meter struct{ entries, bytes int64 }

func (m *meter) add(e *entry) error {
	switch m.entries, m.bytes = m.entries+1, m.bytes+e.lineBytes(); {
	case m.entries > maxEntries:
		return errTooMany()
	case m.bytes > maxList:
		return errListTooLong()
	}
	return nil
}

// used returns what all versions count that are not being built, without the partial version butSum
// of butName.
func (s *Store) used(butName, butSum string) (bytes int64) {
	lists := map[string][]List{}
	s.lock("", false)
	for name, sh := range s.names {
		for _, t := range sh.trees() {
			if t.whole || (sh.pins[t.sum] == 0 && (name != butName || t.sum != butSum)) {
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
func (c *claim) addNames(l List) error {
	var cost, links int64
	for i := range l {
		cost += l[i].nameCost()
		if l[i].Link != "" {
			links++
		}
	}
	// A name is on the disk twice: in the list, and in its directory. A long target of a link takes a block.
	err := c.add(cost, int64(len(l))*nameBytes, int64(len(l)))
	if err == nil {
		c.expectLinks(links)
	}
	return err
}

// addFile reserves the space for a new file.
func (c *claim) addFile(e *entry) error {
	return c.add(e.fileCost(), e.fileCost()-blocks(min(e.Size, 1<<62)), 1)
}

// mayFit refuses a list that is too large even for an empty store, so that nobody waits for its hashes.
func (s *Store) mayFit(l List) error {
	var names, largest int64
	for i := range l {
		names += l[i].nameCost()
		if l[i].isFile() {
			largest = max(largest, l[i].fileCost())
		}
	}
	if s.cfg.Space > 0 && names+largest > s.cfg.Space {
		return overLimit(fmt.Sprintf("at least %s are needed", filekeys.Bytes(names+largest)), s.cfg.Space)
	}
	return nil
}

func overLimit(why string, limit int64) error {
	return noRoom(why+", and the limit is "+filekeys.Bytes(limit), "raise files.space, or the application's setting files; or remove a name: peer files rm NAME")
}

// The most disk space and inodes that files leave free. A small disk keeps less; see keepFree.
const (
	freeBytes  = 1 << 30
	freeInodes = 1024
)

// keepFree returns how many bytes and inodes of a disk must stay free. A member refuses writes when the disk
// of raft's log is nearly full, so on that disk files stop well before that.
func keepFree(f disk.Free, hasLog bool) (bytes, inodes int64) {
	share := int64(16)
	if hasLog {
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

// sharesDisk reports whether raft's log may be on the disk of the store. It also compares the sizes, since
// the subvolumes of one disk have different device numbers.
func (s *Store) sharesDisk() bool {
	own, err1 := os.Stat(s.cfg.Dir)
	log, err2 := os.Stat(s.cfg.LogDir)
	a, err3 := disk.Look(s.cfg.Dir)
	b, err4 := disk.Look(s.cfg.LogDir)
	return err1 != nil || err2 != nil || err3 != nil || err4 != nil || stampOf(own).device == stampOf(log).device || a.Size == b.Size
}

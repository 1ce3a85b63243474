// Package store keeps the versions of files on the disk of one machine, and moves them between
// machines. It knows neither the cluster nor its keys.
//
//	NAME/current    a link to the version that programs read
//	NAME/SUM/       a complete, immutable version; SUM is the checksum of its list
//	NAME/SUM.list   its list
//	NAME/SUM.now    its record from the cluster, and which version was current before
//	NAME/.SUM/      a version that is being fetched, with .SUM.list
//	NAME/.put-…/    a version that is being put
//	NAME/.gone-…/   a version that is being removed
//
// A directory gets the name SUM only when all its files are on disk. The store never removes anything from
// its directory except the entries above.
package store

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/wait"
)

// Config configures a Store.
type Config struct {
	Dir   string
	Space int64 // bytes that all versions together may take; 0 for no limit
	Rate  int64 // write limit in bytes per second while Busy returns true

	// WALDir is a directory on the WAL's disk. If it is empty, the WAL is assumed to be on the disk of Dir.
	WALDir string

	// Busy reports whether others need the disk. It is called before each write, and may be nil.
	Busy func() bool
	// OnCorrupt is called when a complete version turns out to be corrupt. It must not block, and may be nil.
	OnCorrupt func()
	// StatDisk reads the free space of the disk. If it is nil, disk.FreeSpace is used.
	StatDisk func(dir string) (disk.Free, error)
	Log      *slog.Logger
	// Sibling is another store on the same disk, or nil. The two share the free space and the rate limit.
	Sibling *Store
}

// A Store is safe for concurrent use. It does not touch the disk before its first use.
type Store struct {
	cfg          Config
	load         func()
	renameMu     sync.Mutex // held while a version's directory is renamed to its sum, or removed
	reservations *reservations
	pacer        *pacer
	hashes       hashCache
	writeOut     func(f *os.File, off int64, n int, wait bool) error

	mu           sync.Mutex
	names        map[string]*versionSet
	partsArrived wait.Notifier
	counts       Counts
}

// Counts are the bytes that were sent and received since the start.
type Counts struct{ Sent, Received int64 }

// A versionSet holds the local versions of one name.
type versionSet struct {
	complete   map[string]*tree // by checksum; includes corrupt ones
	partial    map[string]*tree
	pins       map[string]int // versions that are being put or fetched
	builders   int
	current    currentMeta
	switchedAt time.Time // when current last changed
}

// A tree is one version on the disk. The fields below dir are guarded by Store.mu.
type tree struct {
	name, sum string
	list      List
	complete  bool
	dir       string

	parts    map[hash]position // the parts that are written, or may have been written
	corrupt  bool
	fetching bool      // a fetch is running, and has verified the hash of every part in the map parts
	lastUsed time.Time // when it was last put, fetched or named by a key
}

// A position locates a part in a tree.
type position struct{ entry, part int32 }

// New returns the store in cfg.Dir.
func New(cfg Config) *Store {
	if cfg.StatDisk == nil {
		cfg.StatDisk = disk.FreeSpace
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	s := &Store{cfg: cfg, names: map[string]*versionSet{}, reservations: &reservations{}, pacer: &pacer{}, writeOut: writeOut}
	if cfg.Sibling != nil {
		s.reservations, s.pacer = cfg.Sibling.reservations, cfg.Sibling.pacer
	}
	s.load = sync.OnceFunc(s.loadAll)
	return s
}

func (s *Store) path(name string, more ...string) string {
	return filepath.Join(append([]string{s.cfg.Dir, name}, more...)...)
}

// Dir returns the directory of a complete version.
func (s *Store) Dir(name, sum string) string { return s.path(name, sum) }

// lock loads the store if necessary, locks mu, and returns the versions of name. An unknown name gets an empty set,
// which is stored only if add is true.
func (s *Store) lock(name string, add bool) *versionSet {
	s.load()
	s.mu.Lock()
	vs := s.names[name]
	if vs == nil {
		vs = newVersionSet()
		if add {
			s.names[name] = vs
		}
	}
	return vs
}

func newVersionSet() *versionSet {
	return &versionSet{complete: map[string]*tree{}, partial: map[string]*tree{}, pins: map[string]int{}}
}

// Reload forgets what the store knows, and reads the disk again. No put or fetch may be running.
func (s *Store) Reload() {
	s.lock("", false)
	clear(s.names)
	s.mu.Unlock()
	s.loadAll()
}

func (s *Store) loadAll() {
	names, err := os.ReadDir(s.cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.cfg.Log.Warn("read the directory of files", "err", err)
	}
	for _, d := range names {
		if d.IsDir() && filekeys.ValidName(d.Name()) {
			vs := s.loadVersionSet(d.Name())
			s.mu.Lock()
			s.names[d.Name()] = vs
			s.mu.Unlock()
		}
	}
}

// loadVersionSet reads what an earlier process has left, and removes what it was putting or removing.
func (s *Store) loadVersionSet(name string) *versionSet {
	vs := newVersionSet()
	all, _ := os.ReadDir(s.path(name)) // unreadable versions are fetched again, and the fetch reports the error
	for _, d := range all {
		at := s.path(name, d.Name())
		sum, partial := strings.CutPrefix(d.Name(), ".")
		base, suffix, _ := strings.Cut(sum, ".")
		switch {
		case strings.HasPrefix(d.Name(), putPrefix), strings.HasPrefix(d.Name(), trashPrefix):
			os.RemoveAll(at)
		case !filekeys.ValidChecksum(base):
		case suffix != "":
			if _, err := os.Lstat(strings.TrimSuffix(at, "."+suffix)); errors.Is(err, fs.ErrNotExist) {
				os.Remove(at)
			}
		case partial:
			vs.partial[sum] = loadTree(name, sum, at, false)
		default:
			vs.complete[sum] = loadTree(name, sum, at, true)
		}
	}
	vs.current, vs.switchedAt = s.loadCurrent(name)
	return vs
}

func loadTree(name, sum, dir string, complete bool) *tree {
	t := &tree{name: name, sum: sum, dir: dir, complete: complete}
	if fi, err := os.Stat(dir + listSuffix); err == nil {
		t.lastUsed = fi.ModTime()
	}
	if text, err := t.readListFile(); err == nil {
		if l, err := readList(text); err == nil {
			t.list = l
		}
	}
	t.index()
	if complete {
		err := verifyMetadata(dir, t.list)
		t.corrupt = t.list == nil || (err != nil && !errors.Is(err, fs.ErrPermission))
	}
	return t
}

const listSuffix = ".list"

var errHashMismatch = errors.New("its content does not match its hash")

// readListFile reads the tree's list, and verifies its checksum.
func (t *tree) readListFile() ([]byte, error) {
	text, err := os.ReadFile(t.dir + listSuffix)
	if err == nil && checksum(text) != t.sum {
		return nil, fmt.Errorf("%s: %w", t.dir+listSuffix, errHashMismatch)
	}
	return text, err
}

// index records all parts of the list as present.
func (t *tree) index() {
	t.parts = map[hash]position{}
	for i := range t.list {
		for p := range t.list[i].numParts() {
			t.parts[t.list[i].partHash(p)] = position{int32(i), int32(p)}
		}
	}
}

// verifyMetadata returns an error unless dir has each entry of the list, by its exact name, size and time. It
// reads no content. It returns a permission error only if the entries that it can read are unchanged.
func verifyMetadata(dir string, l List) error {
	found := 0
	var denied error
	err := fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
		e := l.find(path)
		var fi fs.FileInfo
		if err == nil && e != nil {
			fi, err = d.Info()
		}
		if errors.Is(err, fs.ErrPermission) {
			denied = err
			return nil
		}
		if err != nil || e == nil {
			return err
		}
		to := ""
		if e.Link != "" {
			to, _ = os.Readlink(filepath.Join(dir, path))
		}
		if e.Dir != d.IsDir() || to != e.Link || (e.isFile() && !e.matches(fi)) {
			return fmt.Errorf("%q was changed", path)
		}
		found++
		return nil
	})
	if err == nil && found < len(l) {
		err = cmp.Or(denied, fmt.Errorf("%d of its entries are missing", len(l)-found))
	}
	return err
}

// matches reports whether the file is unmodified. The store sets a modification time in whole seconds, and
// any write leaves a time with nanoseconds.
func (e *entry) matches(fi fs.FileInfo) bool {
	return fi.Mode().IsRegular() && fi.Size() == e.Size && fi.ModTime().Equal(time.Unix(e.Time, 0))
}

// trees returns all versions, the complete ones first.
func (vs *versionSet) trees() (all []*tree) {
	for _, m := range []map[string]*tree{vs.complete, vs.partial} {
		for _, t := range m {
			all = append(all, t)
		}
	}
	return all
}

func (vs *versionSet) empty() bool {
	return len(vs.complete)+len(vs.partial) == 0 && vs.current.Version.Sum == ""
}

// PruneEmpty forgets the names that have nothing on disk and are not in use, and removes their directories. It
// leaves the names for which keep returns true.
func (s *Store) PruneEmpty(keep func(name string) bool) {
	s.lock("", false)
	defer s.mu.Unlock()
	for name, vs := range s.names {
		if !vs.empty() || len(vs.pins) > 0 || vs.builders > 0 {
			continue
		}
		s.hashes.forget(name)
		if keep(name) {
			continue
		}
		if err := syscall.Rmdir(s.path(name)); err == nil || errors.Is(err, fs.ErrNotExist) {
			delete(s.names, name)
		}
	}
}

// Names returns the names that have something on disk.
func (s *Store) Names() (names []string) {
	s.lock("", false)
	defer s.mu.Unlock()
	for name, vs := range s.names {
		if !vs.empty() {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// IsComplete reports whether all of that version is on disk, with no known corruption.
func (s *Store) IsComplete(name, sum string) bool {
	vs := s.lock(name, false)
	defer s.mu.Unlock()
	return vs.complete[sum] != nil && !vs.complete[sum].corrupt
}

// Counts returns how many bytes were sent and received.
func (s *Store) Counts() Counts {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.counts
}

// pin keeps a version from being removed until unpin.
func (s *Store) pin(name, sum string) (unpin func()) {
	vs := s.lock(name, true)
	defer s.mu.Unlock()
	vs.pins[sum]++
	return sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		vs.pins[sum]--
		if vs.pins[sum] == 0 {
			delete(vs.pins, sum)
		}
		vs.touch(sum)
	})
}

// readPart reads a part from any version of name into buf, and compares it with its hash.
func (s *Store) readPart(name string, h hash, buf []byte) ([]byte, bool) {
	return s.findPart(name, h, buf, checkAll)
}

// A hashCheck says which parts findPart compares with their hashes. A receiver always does so itself.
type hashCheck int

const (
	// checkAll is for parts that this machine uses.
	checkAll hashCheck = iota
	// checkStored skips versions that are being fetched: no put relies on them as replicas.
	checkStored
	// checkSuspect also skips intact versions. It is for receivers that report a mismatch.
	checkSuspect
)

// findPart is like readPart, but may skip the hash check.
func (s *Store) findPart(name string, h hash, buf []byte, check hashCheck) ([]byte, bool) {
	type candidate struct {
		t *tree
		position
		fresh  bool
		intact bool
	}
	var all []candidate
	vs := s.lock(name, false)
	for _, t := range vs.trees() {
		if p, ok := t.parts[h]; ok {
			all = append(all, candidate{t, p, t.fetching, t.complete && !t.corrupt})
		}
	}
	s.mu.Unlock()
	for _, c := range all {
		e := &c.t.list[c.entry]
		f, err := os.Open(filepath.Join(c.t.dir, e.Path))
		var b []byte
		if err == nil {
			// If several versions have the part, the report of a mismatch would not identify the file.
			leftToReceiver := check == checkSuspect && c.intact && len(all) == 1
			if leftToReceiver || (check != checkAll && c.fresh) {
				b, err = e.readUnchecked(f, int(c.part), buf)
			} else {
				b, err = e.read(f, int(c.part), buf)
			}
			f.Close()
		}
		if err == nil {
			return b, true
		}
		s.markCorrupt(c.t, fmt.Errorf("%q: %w", e.Path, err))
	}
	return nil, false
}

// read reads part i of the file into buf, and compares it with its hash.
func (e *entry) read(f io.ReaderAt, i int, buf []byte) ([]byte, error) {
	b, err := e.readUnchecked(f, i, buf)
	if err != nil {
		return nil, err
	}
	if sha256.Sum256(b) != e.partHash(i) {
		return nil, errHashMismatch
	}
	return b, nil
}

func (e *entry) readUnchecked(f io.ReaderAt, i int, buf []byte) ([]byte, error) {
	b := buf[:e.partLen(i)]
	_, err := f.ReadAt(b, int64(i)*partSize)
	return b, err
}

// markCorrupt marks a complete version as corrupt. It ignores a lack of file descriptors, memory, space or
// permission, which implies nothing about the files.
func (s *Store) markCorrupt(t *tree, cause error) {
	if errors.Is(cause, fs.ErrPermission) {
		return
	}
	if errors.Is(cause, syscall.EMFILE) || errors.Is(cause, syscall.ENFILE) || errors.Is(cause, syscall.ENOMEM) || disk.IsFull(cause) {
		return
	}
	vs := s.lock(t.name, false)
	first := vs.complete[t.sum] == t && !t.corrupt
	t.corrupt = t.complete
	s.mu.Unlock()
	if !first {
		return
	}
	s.cfg.Log.Warn("files are corrupt on this machine", "dir", t.dir, "why", cause)
	if s.cfg.OnCorrupt != nil {
		s.cfg.OnCorrupt()
	}
}

// buffers hold one part each.
var buffers = sync.Pool{New: func() any { return new([partSize]byte) }}

func getBuffer() (buf []byte, putBuf func()) {
	b := buffers.Get().(*[partSize]byte)
	return b[:], func() { buffers.Put(b) }
}

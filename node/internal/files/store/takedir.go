package store

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/problem"
)

// Taken is a version that was made on this machine. It stays on the disk until Release.
type Taken struct {
	Sum     string
	Size    int64
	Files   int
	Times   filekeys.Times
	Release func()
}

// A stamp changes whenever a file is written. Size and mtime are not enough: programs can set both.
type stamp struct {
	device, inode uint64
	size          int64
	modified      int64
	changed       time.Time
}

func stampOf(fi fs.FileInfo) stamp {
	st := fi.Sys().(*syscall.Stat_t)
	return stamp{uint64(st.Dev), st.Ino, fi.Size(), fi.ModTime().UnixNano(), changeTime(fi)}
}

// settled reports whether any write after the time now would give the file a different stamp. That is not
// certain right after a change, since file times advance in ticks, or on some file systems in seconds.
func (s stamp) settled(now time.Time) bool {
	tick := 50 * time.Millisecond
	if s.changed.Nanosecond() == 0 {
		tick = 3 * time.Second
	}
	return !s.changed.IsZero() && now.Sub(s.changed) > tick
}

// scanned has the hashes of the files of the last put of each name.
type scanned struct {
	mu    sync.Mutex
	parts map[string]map[stamp][]byte
}

func (s *scanned) forget(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.parts, name)
}

// A Source is a directory that is being put.
type Source struct {
	dir    string
	list   List // without hashes at first
	stamps map[string]stamp
	firsts map[string]string // for a file with several names: the first of them, by each of the others
}

// Walk lists dir, and refuses what cannot be put. It reads no file.
func Walk(ctx context.Context, dir string) (*Source, error) {
	if dir == "" {
		return nil, refuse("the name of the directory is empty", "an unset variable may be the cause", "name a directory")
	}
	resolved, err := filepath.EvalSymlinks(dir) // resolve it only once: a link such as current may change
	if err != nil {
		return nil, unreadable(err)
	}
	src := &Source{dir: resolved, stamps: map[string]stamp{}, firsts: map[string]string{}}
	linked := map[string]bool{}
	var m meter
	err = filepath.WalkDir(resolved, func(at string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return unreadable(err)
		case at == resolved && !d.IsDir():
			return refuse(legible(dir)+" is no directory", "a version must be a directory, even if it has only one file", "put the directory that the file is in")
		case at == resolved:
			return nil
		}
		e := entry{Dir: d.IsDir()}
		if e.Path, err = filepath.Rel(resolved, at); err != nil {
			return err
		}
		fi, err := d.Info()
		switch {
		case err != nil, e.Dir:
		case d.Type() == fs.ModeSymlink:
			e.Link, err = os.Readlink(at)
		case d.Type().IsRegular():
			e.Size, e.Exec, e.Time = fi.Size(), fi.Mode()&0o111 != 0, clampTime(fi.ModTime().Unix())
			src.stamps[e.Path] = stampOf(fi)
			if names(fi) > 1 { // inode numbers alone are not unique on all file systems
				linked[e.Path] = true
			}
		default:
			return errSpecial(e.Path)
		}
		if err != nil {
			return unreadable(err)
		}
		if err := m.add(&e); err != nil {
			return err
		}
		if e.isFile() {
			e.Parts = make([]byte, (e.Size+partSize-1)/partSize*sha256.Size)
		}
		src.list = append(src.list, e)
		return context.Cause(ctx)
	})
	if err != nil {
		return nil, err
	}
	src.list.sort()
	seen := map[stamp]string{}
	for _, path := range slices.Sorted(maps.Keys(linked)) {
		if st := src.stamps[path]; seen[st] != "" {
			src.firsts[path] = seen[st]
		} else {
			seen[st] = path
		}
	}
	return src, src.list.check()
}

func unreadable(err error) error {
	return problem.RefuseCause(filekeys.ErrRefused, err, "files-refused", "the directory cannot be read", legible(err.Error()), "name a directory that this user can read")
}

// read calls use with a file of the source. It returns an error if the file was written since Walk.
func (src *Source) read(e *entry, use func(f *os.File) error) error {
	f, err := os.OpenFile(filepath.Join(src.dir, e.Path), os.O_RDONLY|syscall.O_NONBLOCK|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return unreadable(err)
	}
	defer f.Close()
	err = use(f)
	fi, serr := f.Stat()
	if serr != nil {
		return unreadable(serr)
	}
	now, was := stampOf(fi), src.stamps[e.Path]
	now.changed = was.changed // ignore ctime: a new hard link changes it too, and this store may be making one
	if now != was || err == io.EOF {
		return refuse(legible(filepath.Join(src.dir, e.Path))+" was changed while it was being put", "a version must be a consistent copy of the directory", "put the directory when nothing is writing to it")
	}
	return err
}

// each calls do for 0 to n-1, on up to eight cores. It returns the first error.
func each(ctx context.Context, n int, do func(i int, buf []byte) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var next atomic.Int64
	var workers sync.WaitGroup
	for range min(n, runtime.GOMAXPROCS(0), 8) {
		workers.Go(func() {
			buf, giveBack := buffer()
			defer giveBack()
			for i := int(next.Add(1)) - 1; i < n && ctx.Err() == nil; i = int(next.Add(1)) - 1 {
				if err := do(i, buf); err != nil {
					cancel(err)
				}
			}
		})
	}
	workers.Wait()
	return context.Cause(ctx)
}

// hashAll fills in the hashes of the source. It skips files that have not changed since the previous put, and
// reads a file with several names once.
func (s *Store) hashAll(ctx context.Context, name string, src *Source) error {
	s.scanned.mu.Lock()
	before := s.scanned.parts[name]
	s.scanned.mu.Unlock()
	after, began := map[stamp][]byte{}, time.Now()
	var todo []position
	for i := range src.list {
		e := &src.list[i]
		if e.Size == 0 {
			continue
		}
		st := src.stamps[e.Path]
		if parts, ok := before[st]; ok {
			e.Parts = parts
		} else if first := src.firsts[e.Path]; first != "" {
			e.Parts = src.list.find(first).Parts
		} else {
			for p := range e.parts() {
				todo = append(todo, position{int32(i), int32(p)})
			}
		}
		if st.settled(began) {
			after[st] = e.Parts
		}
	}
	err := each(ctx, len(todo), func(i int, buf []byte) error {
		e, p := &src.list[todo[i].entry], int(todo[i].part)
		return src.read(e, func(f *os.File) error {
			b := buf[:e.partLen(p)]
			_, err := f.ReadAt(b, int64(p)*partSize)
			h := sha256.Sum256(b)
			copy(e.Parts[p*sha256.Size:], h[:])
			return err
		})
	})
	if err != nil {
		return err
	}
	s.scanned.mu.Lock()
	defer s.scanned.mu.Unlock()
	if s.scanned.parts == nil {
		s.scanned.parts = map[string]map[stamp][]byte{}
	}
	s.scanned.parts[name] = after
	return nil
}

// TakeDir makes a version from a directory.
func (s *Store) TakeDir(ctx context.Context, name string, src *Source, base Base) (Taken, error) {
	if err := s.mayFit(src.list); err != nil {
		return Taken{}, err
	}
	if err := s.hashAll(ctx, name, src); err != nil {
		return Taken{}, err
	}
	l, times := src.list, timesOf(base)
	times.settleAll(l)
	return s.take(name, l, times, func(sum string, text []byte) error {
		b, err := s.build(name, "", putPrefix+rand.Text())
		if err != nil {
			return err
		}
		defer b.close()
		defer os.RemoveAll(b.dir)
		rest, err := b.layOut(l, false)
		if err != nil {
			return err
		}
		err = each(ctx, len(rest), func(i int, buf []byte) error {
			e := &l[rest[i]]
			return src.read(e, func(from *os.File) error { return b.copyFile(ctx, e, from, buf) })
		})
		if err != nil {
			return err
		}
		return b.finish(ctx, sum, l, text)
	})
}

// take pins the version with the list l. It calls finish to make that version, unless it is here already.
func (s *Store) take(name string, l List, times times, finish func(sum string, text []byte) error) (Taken, error) {
	text, err := l.encode()
	if err != nil {
		return Taken{}, err
	}
	t := Taken{Sum: sumOf(text), Times: times.after(l)}
	t.Size, t.Files = l.totals()
	t.Release = s.pin(name, t.Sum)
	sh := s.lock(name, false)
	same := sh.whole[t.Sum]
	s.mu.Unlock()
	if same != nil { // a user may put the same files again to repair them, so check for damage
		if err := compare(same.dir, l); err != nil {
			s.damage(same, err)
		}
	}
	if !s.Whole(name, t.Sum) {
		if err := finish(t.Sum, text); err != nil {
			t.Release()
			return Taken{}, s.explain(err)
		}
	}
	return t, nil
}

func (b *builder) copyFile(ctx context.Context, e *entry, from *os.File, buf []byte) error {
	to, err := b.create(e)
	if err != nil {
		return err
	}
	defer to.Close()
	for p := range e.parts() {
		part, off := buf[:e.partLen(p)], int64(p)*partSize
		if _, err := from.ReadAt(part, off); err != nil {
			return err
		}
		if err := errors.Join(b.room.write(ctx, to, part, off), context.Cause(ctx)); err != nil {
			return err
		}
	}
	if err := to.Close(); err != nil { // a network disk reports write errors here
		return err
	}
	return b.seal(e)
}

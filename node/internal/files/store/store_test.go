package store

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/rendezvous"
)

// content maps the paths of a directory to their contents. "->x" is a symlink, and "/" a directory.
type content map[string]string

func randomText(seed byte, size int) string {
	b := make([]byte, size)
	rand.NewChaCha8([32]byte{seed}).Read(b)
	return string(b)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (c content) write(t *testing.T) string {
	dir := t.TempDir()
	for p, text := range c {
		at := filepath.Join(dir, p)
		must(t, os.MkdirAll(filepath.Dir(at), 0o755))
		if to, link := strings.CutPrefix(text, "->"); link {
			must(t, os.Symlink(to, at))
		} else if text == "/" {
			must(t, os.Mkdir(at, 0o755))
		} else {
			must(t, os.WriteFile(at, []byte(text), 0o644))
		}
	}
	return dir
}

func read(t *testing.T, dir string) content {
	t.Helper()
	c := content{}
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(p string, d fs.DirEntry, err error) error {
		at := filepath.Join(dir, p)
		switch {
		case err != nil:
		case d.IsDir():
			if in, _ := os.ReadDir(at); len(in) == 0 {
				c[p] = "/"
			}
		case d.Type() == fs.ModeSymlink:
			to, _ := os.Readlink(at)
			c[p] = "->" + to
		default:
			var b []byte
			b, err = os.ReadFile(at)
			c[p] = string(b)
		}
		return err
	}))
	return c
}

// A machine is a store whose free space the test controls.
type machine struct {
	*Store
	t      *testing.T
	free   atomic.Int64
	server *httptest.Server
}

func newMachine(t *testing.T, dir string) *machine {
	m := &machine{t: t}
	m.free.Store(1 << 40)
	if dir == "" {
		dir = filepath.Join(t.TempDir(), "files")
	}
	m.Store = New(Config{Dir: dir, StatDisk: func(string) (disk.Free, error) { return disk.Free{Bytes: m.free.Load(), Files: disk.Unlimited}, nil }})
	mux := http.NewServeMux()
	m.Route(mux)
	m.server = httptest.NewServer(mux)
	t.Cleanup(m.server.Close)
	return m
}

func (m *machine) peer(complete bool) Peer {
	addr := m.server.Listener.Addr().String()
	return Peer{ID: addr, Addr: addr, Complete: complete}
}

func (m *machine) base() Base {
	l, _ := m.List(m.t.Context(), "x", m.Current("x").Sum, noSources)
	return Base{List: l}
}

var noSources = Sources{Peers: func() []Peer { return nil }}

func (m *machine) importDir(dir string) (string, error) {
	src, err := Walk(m.t.Context(), dir)
	if err != nil {
		return "", err
	}
	return released(m.ImportDir(m.t.Context(), "x", src, m.base()))
}

func (m *machine) importTar(dir string) (string, error) {
	src, err := Walk(m.t.Context(), dir)
	must(m.t, err)
	var b bytes.Buffer
	must(m.t, src.Pack(&b))
	return released(m.ImportTar(m.t.Context(), "x", &b, m.base()))
}

func released(imported Imported, err error) (string, error) {
	if err == nil {
		imported.Release()
	}
	return imported.Sum, err
}

// put makes c the current version.
func (m *machine) put(c content) string {
	m.t.Helper()
	sum, err := m.importDir(c.write(m.t))
	must(m.t, err)
	m.use(sum)
	return sum
}

func (m *machine) use(sum string) {
	m.t.Helper()
	must(m.t, m.Switch("x", filekeys.Record{V: 1, Number: m.Current("x").Number + 1, Sum: sum}))
}

func (m *machine) fetch(ctx context.Context, sum string, from ...Peer) error {
	web := &http.Transport{}
	defer web.CloseIdleConnections()
	return m.Fetch(ctx, "x", sum, Sources{Self: m.peer(false).ID, Transport: web, Peers: func() []Peer { return from }})
}

func (m *machine) checkVersion(sum string, want content) {
	m.t.Helper()
	if got := read(m.t, m.Dir("x", sum)); !m.IsComplete("x", sum) || !maps.Equal(got, want) {
		m.t.Fatalf("the version is not as it was put: complete %t, with %q", m.IsComplete("x", sum), slices.Sorted(maps.Keys(got)))
	}
}

func (m *machine) sweep(now time.Time, named ...string) {
	_, drop := m.PlanGC("x", named, now)
	for _, sum := range drop {
		if erase := m.Remove("x", sum); erase != nil {
			erase()
		}
	}
}

// tempEntries returns the partial and leftover directories.
func (m *machine) tempEntries() []string {
	all, _ := filepath.Glob(m.path("x", ".*"))
	return all
}

func stat(t *testing.T, path ...string) fs.FileInfo {
	t.Helper()
	fi, err := os.Stat(filepath.Join(path...))
	must(t, err)
	return fi
}

// corruptFile changes a byte of a file. keepMtime simulates a bad disk.
func corruptFile(t *testing.T, path string, keepMtime bool) {
	was := stat(t, path)
	must(t, os.Chmod(path, 0o644))
	b, err := os.ReadFile(path)
	must(t, err)
	b[len(b)-1]++
	must(t, os.WriteFile(path, b, 0))
	at := was.ModTime()
	if !keepMtime {
		at = at.Add(time.Microsecond)
	}
	must(t, os.Chtimes(path, at, at))
}

func forDirAndTar(t *testing.T, test func(t *testing.T, m *machine, importFrom func(dir string) (string, error))) {
	t.Run("directory", func(t *testing.T) { m := newMachine(t, ""); test(t, m, m.importDir) })
	t.Run("tar", func(t *testing.T) { m := newMachine(t, ""); test(t, m, m.importTar) })
}

func TestImportPreservesFiles(t *testing.T) {
	t.Parallel()
	c := content{
		"a/big":     randomText(1, 2*partSize+5),
		"a/twin":    randomText(1, 2*partSize+5),
		"a-b":       "x",
		"empty":     "",
		"void":      "/",
		"a/up":      "->../a-b",
		"run":       "#!",
		"é \\\"<\n": "odd",
	}
	dir := c.write(t)
	must(t, os.Chmod(filepath.Join(dir, "run"), 0o700))
	must(t, os.Chtimes(filepath.Join(dir, "a-b"), time.Time{}, time.Unix(1_700_000_000, 5)))
	sums := map[string]bool{}
	forDirAndTar(t, func(t *testing.T, m *machine, importFrom func(string) (string, error)) {
		sum, err := importFrom(dir)
		must(t, err)
		sums[sum] = true
		other := newMachine(t, "")
		must(t, other.fetch(t.Context(), sum, m.peer(true)))
		for _, m := range []*machine{m, other, newMachine(t, other.cfg.Dir)} {
			m.checkVersion(sum, c)
			at := m.Dir("x", sum)
			if run, plain := stat(t, at, "run"), stat(t, at, "a-b"); run.Mode() != 0o555 || plain.Mode() != 0o444 ||
				!plain.ModTime().Equal(time.Unix(1_700_000_000, 0)) || len(m.tempEntries()) > 0 {
				t.Errorf("modes %v and %v, time %v, left behind %q", run.Mode(), plain.Mode(), plain.ModTime(), m.tempEntries())
			}
		}
		if got := other.Counts().Received; got > 2*partSize+100 {
			t.Errorf("%d bytes were transferred, so equal parts were sent twice", got)
		}
	})
	if len(sums) != 1 {
		t.Error("a directory and its tar stream are different versions")
	}
}

// A list's checksum is a stored format: machines of different versions must agree on it.
func TestListFormat(t *testing.T) {
	t.Parallel()
	dir := content{"d/f": "hello", "l": "->d/f"}.write(t)
	must(t, os.Chtimes(filepath.Join(dir, "d/f"), time.Time{}, time.Unix(1_700_000_000, 0)))
	m := newMachine(t, "")
	sum, err := m.importDir(dir)
	must(t, err)
	const want = `{"v":1}
{"path":"d","dir":true}
{"path":"d/f","size":5,"time":1700000000,"parts":"LPJNul+wow4m6DsqxbninhsWHlwfp0JecwQzYpOLmCQ="}
{"path":"l","link":"d/f"}
`
	if got := string(m.listText("x", sum)); got != want || sum != checksum([]byte(want)) {
		t.Errorf("the list is\n%s", got)
	}
	if w := rendezvous.Weight(rendezvous.Hash("a"), rendezvous.Hash("b")); w != 0xaab973e67fc1c13c {
		t.Errorf("shares are divided in another way: %#x", w)
	}
}

func TestFilesShared(t *testing.T) {
	t.Parallel()
	forDirAndTar(t, func(t *testing.T, m *machine, importFrom func(string) (string, error)) {
		old := content{"same": randomText(1, 3*partSize), "grows": randomText(2, 2*partSize) + "a", "moves": "moving", "spoilt": "good", "flips": "one"}
		first := m.put(old)
		other := newMachine(t, "")
		must(t, other.fetch(t.Context(), first, m.peer(true)))
		corruptFile(t, filepath.Join(other.Dir("x", first), "spoilt"), false)

		c := content{"same": old["same"], "grows": randomText(2, 2*partSize) + "b", "moved": "moving", "spoilt": "good", "flips": "two"}
		dir := c.write(t)
		for p := range c {
			must(t, os.Chtimes(filepath.Join(dir, p), time.Time{}, time.Unix(1000, 0)))
		}
		second, err := importFrom(dir)
		must(t, err)
		before := other.Counts().Received
		must(t, other.fetch(t.Context(), second, m.peer(true)))
		if got := other.Counts().Received - before; got > 100 {
			t.Errorf("%d bytes were transferred for a few that changed", got)
		}
		for _, m := range []*machine{m, other} {
			m.checkVersion(second, c)
			a, b := m.Dir("x", first), m.Dir("x", second)
			if !os.SameFile(stat(t, a, "same"), stat(t, b, "same")) || !os.SameFile(stat(t, a, "moves"), stat(t, b, "moved")) {
				t.Error("equal files are not one file with one time")
			}
			if !stat(t, b, "flips").ModTime().After(stat(t, a, "flips").ModTime()) {
				t.Error("another content has no later time")
			}
		}
		if other.IsComplete("x", first) {
			t.Error("a version counts as complete in which a file was written")
		}
		m.use(second)
		if again, err := importFrom(c.write(t)); again != second {
			t.Errorf("the same content with new times is another version (%v)", err)
		}
	})
}

// A file's content can change while its size and mtime stay the same.
func TestFilesRewritten(t *testing.T) {
	t.Parallel()
	m, dir := newMachine(t, ""), content{"f": "one"}.write(t)
	for !stampOf(stat(t, dir, "f")).isStable(time.Now()) && !changeTime(stat(t, dir, "f")).IsZero() {
		time.Sleep(10 * time.Millisecond)
	}
	_, err := m.importDir(dir)
	must(t, err)
	corruptFile(t, filepath.Join(dir, "f"), true)
	sum, err := m.importDir(dir)
	must(t, err)
	m.checkVersion(sum, content{"f": "onf"})

	src, err := Walk(t.Context(), dir)
	must(t, err)
	must(t, os.WriteFile(filepath.Join(dir, "f"), []byte("longer"), 0))
	if err := src.Pack(new(bytes.Buffer)); !errors.Is(err, filekeys.ErrRefused) {
		t.Errorf("a file that was written meanwhile: %v", err)
	}
}

func TestFilesReader(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "")
	first := m.put(content{"f": "1"})
	release, err := Hold(m.Dir("x", first))
	must(t, err)
	second := m.put(content{"f": "2"})
	third := m.put(content{"f": "3"})
	fourth := m.put(content{"f": "4"})
	m.sweep(time.Now())
	m.checkVersion(first, content{"f": "1"})
	if _, err := Hold(m.Dir("x", second)); !errors.Is(err, filekeys.ErrGone) {
		t.Errorf("a version that nobody needs: %v", err)
	}
	release()
	m = newMachine(t, m.cfg.Dir) // it still knows the previous version
	m.sweep(time.Now().Add(2 * LeftoverTTL))
	m.checkVersion(third, content{"f": "3"})
	if m.IsComplete("x", first) || m.Current("x").Sum != fourth || m.Current("x").Number != 4 {
		t.Errorf("the first is complete: %t; current is %v", m.IsComplete("x", first), m.Current("x"))
	}
	must(t, m.Unlink("x"))
	m.sweep(time.Now())
	if left := read(t, m.cfg.Dir); !maps.Equal(left, content{"x": "/"}) {
		t.Errorf("left behind: %q", slices.Collect(maps.Keys(left)))
	}
}

// The "current" symlink is switched atomically.
func TestFilesSwitch(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "")
	sums := []string{m.put(content{"f": "1"}), m.put(content{"f": "2"})}
	var stop atomic.Bool
	failed := make(chan error, 1)
	go func() {
		var err error
		for err == nil && !stop.Load() {
			_, err = os.Readlink(m.path("x", currentName))
		}
		failed <- err
	}()
	for i := range 40 {
		m.use(sums[i%2])
	}
	stop.Store(true)
	must(t, <-failed)
}

func TestFilesLeftovers(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "")
	m.put(content{"f": "counts"})
	try := func(text string) string {
		sum, err := m.importDir(content{"f": text}.write(t))
		must(t, err)
		return sum
	}
	a := try("a")
	b := try("b")
	c := try("c")
	m.sweep(time.Now(), a)
	if !m.IsComplete("x", a) || m.IsComplete("x", b) || !m.IsComplete("x", c) {
		t.Error("not the named one and the newest one have stayed")
	}
	m.sweep(time.Now().Add(LeftoverTTL), a)
	if !m.IsComplete("x", a) || m.IsComplete("x", c) {
		t.Error("after an hour not only the named one has stayed")
	}
	m.put(content{"f": "next"})
	m.sweep(time.Now())
	if m.IsComplete("x", a) {
		t.Error("one that never counted has outlived the next version")
	}
}

func TestSpaceLimits(t *testing.T) {
	t.Parallel()
	source, c := newMachine(t, ""), content{"a": randomText(1, 3*partSize), "b": randomText(2, 3*partSize)}
	sum := source.put(c)
	refused := func(t *testing.T, m *machine, err error) {
		t.Helper()
		if !errors.Is(err, filekeys.ErrNoRoom) || len(m.tempEntries()) > 0 || m.reservations.bytes != 0 {
			t.Fatalf("%v; left behind %q, and a claim of %d", err, m.tempEntries(), m.reservations.bytes)
		}
	}
	m := newMachine(t, "")
	m.free.Store(freeBytes + 5*partSize)
	refused(t, m, m.fetch(t.Context(), sum, source.peer(true)))
	if source.Counts().Sent > 0 {
		t.Error("free space was checked only after the first byte")
	}
	large := m.newReservation("y", "")
	if err := large.add(6*partSize, 0, 0); !errors.Is(err, filekeys.ErrNoRoom) {
		t.Errorf("it reserves more space than there is: %v", err)
	}
	large.release(false)
	m.free.Store(freeBytes + 7*partSize)
	other := m.newReservation("y", "")
	must(t, other.add(2*partSize, 0, 0))
	if err := m.fetch(t.Context(), sum, source.peer(true)); !errors.Is(err, filekeys.ErrNoRoom) {
		t.Errorf("what is to come under another name does not count: %v", err)
	}
	other.release(false)
	m.cfg.Rate, m.cfg.Busy = 1, func() bool { m.free.Store(freeBytes); return false } // another program fills the disk
	refused(t, m, m.fetch(t.Context(), sum, source.peer(true)))
	m.cfg.Busy = nil
	m.free.Store(freeBytes + 7*partSize)
	must(t, m.fetch(t.Context(), sum, source.peer(true)))

	forDirAndTar(t, func(t *testing.T, m *machine, importFrom func(string) (string, error)) {
		m.cfg.Space = 8 * partSize
		m.put(c)
		_, err := importFrom(content{"a": c["a"], "b": randomText(3, 3*partSize)}.write(t))
		refused(t, m, err)
		_, err = importFrom(content{"a": c["a"], "b": c["b"], "c": randomText(3, partSize)}.write(t)) // equal files count once
		must(t, err)
		m.cfg.StatDisk = func(string) (disk.Free, error) { return disk.Free{Bytes: 1 << 40, Files: freeInodes}, nil }
		_, err = importFrom(content{"d": "e"}.write(t))
		refused(t, m, err)
	})
}

func TestFilesPaced(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "")
	m.cfg.Rate, m.cfg.Busy = 4*partSize, func() bool { return true }
	start := time.Now()
	m.put(content{"a": randomText(1, partSize), "b": randomText(2, partSize)})
	if took := time.Since(start); took < 400*time.Millisecond {
		t.Errorf("2 MiB at 4 MiB/s took %v", took)
	}
}

// An application's group may traverse the store, but must not read the node's own files.
func TestTraversalGrantsNoRead(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "")
	m.put(content{"f": "1"})
	must(t, os.Chmod(m.cfg.Dir, 0o750))
	must(t, AllowTraversal(m.cfg.Dir))
	before := stat(t, m.path("x")).Mode().Perm()
	m.put(content{"f": "2"})
	if top, after := stat(t, m.cfg.Dir).Mode().Perm(), stat(t, m.path("x")).Mode().Perm(); top != 0o751 || before != 0o750 || after != 0o750 {
		t.Errorf("the store has %v, and the name %v and then %v", top, before, after)
	}
}

package store

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/filekeys"
)

// endlessTar is a tar stream that never ends by itself.
func endlessTar(t *testing.T, header func(i int) tar.Header) *countingReader {
	in, out := io.Pipe()
	t.Cleanup(func() { in.Close() })
	go func() {
		w := tar.NewWriter(out)
		for i := range 20000 {
			if h := header(i); w.WriteHeader(&h) != nil {
				break
			}
		}
		out.Close()
	}()
	return &countingReader{Reader: in}
}

// Entries of every type count against the limit while the stream is read.
func TestSpaceCountsEveryEntry(t *testing.T) {
	t.Parallel()
	for kind, header := range map[string]func(int) tar.Header{
		"directories": func(i int) tar.Header { return tar.Header{Name: fmt.Sprint(i), Typeflag: tar.TypeDir} },
		"parents":     func(i int) tar.Header { return tar.Header{Name: fmt.Sprint(i, strings.Repeat("/d", 20))} },
		"empty files": func(i int) tar.Header { return tar.Header{Name: fmt.Sprint(i), ModTime: time.Unix(int64(i), 0)} },
		"links": func(i int) tar.Header {
			return tar.Header{Name: fmt.Sprint(i), Typeflag: tar.TypeSymlink, Linkname: "0"}
		},
		"hard links": func(i int) tar.Header {
			if i == 0 {
				return tar.Header{Name: "0"}
			}
			return tar.Header{Name: fmt.Sprint(i), Typeflag: tar.TypeLink, Linkname: "0"}
		},
	} {
		m, in := newMachine(t, ""), endlessTar(t, header)
		m.cfg.Space = 256 << 10
		_, err := m.ImportTar(t.Context(), "x", in, Base{})
		if !errors.Is(err, filekeys.ErrNoRoom) || !strings.Contains(err.Error(), "the limit is 256 KiB") || in.n > 256<<10 || len(m.tempEntries()) > 0 {
			t.Errorf("%s: after %d bytes: %v", kind, in.n, err)
		}
	}

	c := content{}
	for i := range 40 {
		c[fmt.Sprint(i)] = "/"
	}
	source, m := newMachine(t, ""), newMachine(t, "")
	sum := source.put(c)
	for _, m.cfg.Space = range []int64{100, 40 * block} { // less than the list, and less than the directories
		if err := m.fetch(t.Context(), sum, source.peer(true)); !errors.Is(err, filekeys.ErrNoRoom) {
			t.Errorf("a fetch with a space of %d: %v", m.cfg.Space, err)
		}
	}
	m.cfg.Space = 70 * block
	must(t, m.fetch(t.Context(), sum, source.peer(true)))
	c["more"] = "/"
	if _, err := m.importDir(c.write(t)); !errors.Is(err, filekeys.ErrNoRoom) {
		t.Errorf("the directories of a stored version do not count: %v", err)
	}
}

func TestJustPastTheLimits(t *testing.T) {
	t.Parallel()
	m := listLimiter{entries: maxEntries - 1}
	must(t, m.add(&entry{}))
	if err := m.add(&entry{}); err == nil || !strings.Contains(err.Error(), fmt.Sprint(maxEntries)) {
		t.Errorf("one entry too many: %v", err)
	}
	deep := strings.Repeat("d/", maxPath/2-1)
	for limit, h := range map[string]tar.Header{
		"2048 bytes, and":      {Name: deep + "fff"},
		"part of it 255":       {Name: strings.Repeat("f", maxElement+1)},
		"more than 2048 bytes": {Name: "l", Typeflag: tar.TypeSymlink, Linkname: deep + "fff"},
		"more than 256 MiB":    {Name: "huge", Size: (maxList*3/4/32 + 1) * partSize},
	} {
		var b bytes.Buffer
		must(t, tar.NewWriter(&b).WriteHeader(&h))
		if _, err := newMachine(t, "").ImportTar(t.Context(), "x", &b, Base{}); !errors.Is(err, filekeys.ErrRefused) || !strings.Contains(err.Error(), limit) {
			t.Errorf("%s: %v", limit, err)
		}
	}
}

func TestOneFileUnderManyNames(t *testing.T) {
	t.Parallel()
	c := content{"a": randomText(1, 100<<10)}
	dir := c.write(t)
	for i := range 10 {
		name := fmt.Sprint("b", i)
		c[name] = c["a"]
		if i < 5 {
			must(t, os.Link(filepath.Join(dir, "a"), filepath.Join(dir, name)))
			continue
		}
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(c["a"]), 0o644))
		must(t, os.Chtimes(filepath.Join(dir, name), time.Time{}, stat(t, dir, "a").ModTime()))
	}
	forDirAndTar(t, func(t *testing.T, m *machine, importFrom func(string) (string, error)) {
		other := newMachine(t, "")
		m.cfg.Space, other.cfg.Space = 250<<10, 150<<10
		sum, err := importFrom(dir)
		must(t, err)
		must(t, other.fetch(t.Context(), sum, m.peer(true)))
		for _, m := range []*machine{m, other} {
			m.checkVersion(sum, c)
			if n := linkCount(stat(t, m.Dir("x", sum), "a")); n != uint64(len(c)) {
				t.Errorf("the file has %d of the %d names", n, len(c))
			}
		}
	})
}

func TestReserveFollowsTheDisk(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		size, want int64
		hasLog     bool
	}{{512 << 20, 32 << 20, false}, {512 << 20, 128 << 20, true}, {1 << 40, 1 << 30, false}, {0, 1 << 30, true}} {
		if got, _ := minFree(disk.Free{Size: tc.size}, tc.hasLog); got != tc.want {
			t.Errorf("%+v: %d bytes stay free", tc, got)
		}
	}
	m := newMachine(t, "")
	m.cfg.StatDisk = func(string) (disk.Free, error) {
		return disk.Free{Bytes: 16 << 20, Size: 16 << 20, Files: 500, Inodes: 512}, nil
	}
	m.put(content{"a": "hello\n"})
}

// Linux reports a write error once. If that happens while a write is paced, no later sync reports it.
func TestPacedWriteErrorIsReported(t *testing.T) {
	t.Parallel()
	c := content{"odd\x1b[2J\n": randomText(1, pacedWriteSize)}
	source := newMachine(t, "")
	sum := source.put(c)
	forDirAndTar(t, func(t *testing.T, m *machine, importFrom func(string) (string, error)) {
		m.writeOut = func(*os.File, int64, int, bool) error { return syscall.EIO }
		for _, busy := range []bool{false, true} {
			m.cfg.Rate, m.cfg.Busy = 1<<30, func() bool { return busy }
			_, err := importFrom(c.write(t))
			for _, err := range []error{err, m.fetch(t.Context(), sum, source.peer(true))} {
				if !errors.Is(err, syscall.EIO) || !strings.Contains(err.Error(), `odd\x1b[2J\n`) || len(m.Names())+len(m.tempEntries()) > 0 {
					t.Errorf("busy %t: %q; left are %q", busy, err, m.tempEntries())
				}
			}
		}
	})
}

func TestPruneEmpty(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "")
	m.put(content{"f": "1"})
	for _, name := range []string{"failed", "kept"} {
		m.ImportTar(t.Context(), name, strings.NewReader(""), Base{})
	}
	b, err := m.newBuilder("busy", "", putPrefix)
	must(t, err)
	defer b.close()
	must(t, os.Remove(b.dir))
	m.PruneEmpty(func(name string) bool { return name == "kept" })
	if left, _ := fs.Glob(os.DirFS(m.cfg.Dir), "*"); fmt.Sprint(left) != "[busy kept x]" || len(m.names) != 3 {
		t.Errorf("left are %q, and %d names in memory", left, len(m.names))
	}
}

// Links are made last, and their blocks and inodes count from the start.
func TestLinksKeepTheReserve(t *testing.T) {
	t.Parallel()
	for lacking, free := range map[string]disk.Free{
		"are free": {Bytes: freeBytes + 100*block, Files: disk.Unlimited},
		"inodes":   {Bytes: 1 << 40, Files: freeInodes + 100},
	} {
		m := newMachine(t, "")
		m.cfg.StatDisk = func(string) (disk.Free, error) { return free, nil }
		in := endlessTar(t, func(i int) tar.Header {
			return tar.Header{Name: fmt.Sprint(i), Typeflag: tar.TypeSymlink, Linkname: "0"}
		})
		_, err := m.ImportTar(t.Context(), "x", in, Base{})
		if !errors.Is(err, filekeys.ErrNoRoom) || !strings.Contains(err.Error(), lacking) || in.n > 200*512 || m.reservations.links != 0 {
			t.Errorf("%+v: after %d bytes: %v", free, in.n, err)
		}
	}
}

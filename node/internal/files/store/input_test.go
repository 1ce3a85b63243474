//go:build unix

package store

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/testenv"
)

func stream(hs ...tar.Header) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, h := range hs {
		w.WriteHeader(&h)
		w.Write(make([]byte, h.Size))
	}
	w.Close()
	return b.Bytes()
}

func TestFilesRefused(t *testing.T) {
	t.Parallel()
	file := func(name string) tar.Header { return tar.Header{Name: name, Typeflag: tar.TypeReg, Size: 1} }
	link := func(name, to string) tar.Header {
		return tar.Header{Name: name, Typeflag: tar.TypeSymlink, Linkname: to}
	}
	m := newMachine(t, "")
	outside := filepath.Dir(m.cfg.Dir)
	for name, in := range map[string][]byte{
		"up":               stream(file("../x")),
		"absolute":         stream(file(outside + "/x")),
		"up inside":        stream(file("a/../../x")),
		"link up":          stream(link("l", "../x")),
		"link absolute":    stream(link("l", outside)),
		"up behind a name": stream(link("d/l", ".."), link("m", "d/l/..")),
		"through a link":   stream(tar.Header{Name: "d", Typeflag: tar.TypeDir}, link("l", "d"), file("l/x")),
		"hard link out":    stream(tar.Header{Name: "l", Typeflag: tar.TypeLink, Linkname: outside + "/x"}),
		"device":           stream(tar.Header{Name: "n", Typeflag: tar.TypeChar}),
		"pipe":             stream(tar.Header{Name: "n", Typeflag: tar.TypeFifo}),
		"twice":            stream(file("a"), file("a")),
		"file as dir":      stream(file("a"), file("a/b")),
		"not UTF-8":        stream(file("a\xff")),
		"long name":        stream(file(strings.Repeat("a", 256))),
		"empty":            stream(),
		"nothing":          nil,
		"cut in a file":    stream(file("a"))[:512],
		"cut between two":  stream(file("a"), file("b"))[:1024],
		"compressed":       []byte("\x1f\x8b" + randomText(1, 2000)),
	} {
		if _, err := m.ImportTar(t.Context(), "x", bytes.NewReader(in), Base{}); !errors.Is(err, filekeys.ErrRefused) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if left := read(t, outside); !maps.Equal(left, content{"files/x": "/"}) {
		t.Errorf("left behind: %q", left)
	}
	pipe := content{"a": "b"}.write(t)
	must(t, syscall.Mkfifo(filepath.Join(pipe, "pipe"), 0o600))
	for _, dir := range []string{"", pipe, pipe + "/a", pipe + "/none", t.TempDir(), content{"l": "->../x"}.write(t)} {
		if _, err := m.importDir(dir); !errors.Is(err, filekeys.ErrRefused) {
			t.Errorf("the directory %q: %v", dir, err)
		}
	}
	// Lists come from other machines too.
	for _, lines := range []string{
		`{"path":"../x"}`, `{"path":"l","link":"."}{"path":"l/x"}`, `{"path":"d/x"}`, `{"path":"a"}{"path":"a"}`,
		`{"path":"a","size":1}`, `{"path":"a","size":-1}`,
		`{"path":"a","size":9223372036854775807}`, `{"path":"a","dir":true,"link":"b"}`,
	} {
		if _, err := readList([]byte(listHeader + lines)); err == nil {
			t.Errorf("the list %s is accepted", lines)
		}
	}
	// An archive with hard links and without directory entries.
	imported, err := m.ImportTar(t.Context(), "x",
		bytes.NewReader(stream(file("./d/a"), tar.Header{Name: "./b", Typeflag: tar.TypeLink, Linkname: "./d/a"})), Base{})
	must(t, err)
	m.checkVersion(imported.Sum, content{"d/a": "\x00", "b": "\x00"})
}

// Streams and lists with changed bytes are rejected, or yield an intact version.
func TestFilesGarbled(t *testing.T) {
	t.Parallel()
	m, r := newMachine(t, ""), rand.New(rand.NewPCG(1, 2))
	text := m.listText("x", m.put(content{"a/b": "c", "a/l": "->../d", "d": "/"}))
	for range 20000 {
		b := slices.Clone(text)
		for range 1 + r.IntN(3) {
			b[r.IntN(len(b))] = "./\"{}0-a\\\n"[r.IntN(10)]
		}
		l, err := readList(b)
		for i := range l {
			if err == nil && !filepath.IsLocal(l[i].Path) {
				t.Fatalf("accepted: %s", b)
			}
		}
	}
}

// No symlink in an accepted list escapes the root.
func TestFilesLinks(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	words := []string{"..", "..", ".", "a", "b", "l0", "l1", "l2"}
	r := rand.New(rand.NewPCG(1, 1))
	for accepted := 0; accepted < 20000; {
		l := List{{Path: "a", Dir: true}, {Path: "a/b", Dir: true}}
		for i := range 3 {
			var to []string
			for range 1 + r.IntN(3) {
				to = append(to, words[r.IntN(len(words))])
			}
			l = append(l, entry{Path: []string{"", "a/", "a/b/"}[r.IntN(3)] + fmt.Sprint("l", i), Link: strings.Join(to, "/")})
		}
		l.sort()
		if l.check() != nil {
			continue
		}
		accepted++
		for _, e := range l {
			if escapesRoot(l, e.Path) {
				t.Fatalf("%s leads outside: %v", e.Path, l)
			}
		}
	}
}

// escapesRoot resolves a path as the kernel does.
func escapesRoot(l List, path string) bool {
	var at []string
	todo := strings.Split(path, "/")
	for steps := 0; len(todo) > 0 && steps < 100; steps++ {
		name := todo[0]
		todo = todo[1:]
		switch e := l.find(strings.Join(append(slices.Clone(at), name), "/")); {
		case name == ".":
		case name == ".." && len(at) == 0:
			return true
		case name == "..":
			at = at[:len(at)-1]
		case e == nil:
			return false
		case e.Link != "":
			todo = append(strings.Split(e.Link, "/"), todo...)
		default:
			at = append(at, name)
		}
	}
	return false
}

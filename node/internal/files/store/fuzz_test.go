package store

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/problem"
)

// randomTar returns a tar stream of a few conflicting entries. Some streams have a modified header byte with a valid
// checksum.
func randomTar(r *rand.Rand) []byte {
	words := []string{"a", "a", "b", "b", "c", ".", "..", "", "é\n\x1b", "\xff", strings.Repeat("n", 120)}
	path := func() string {
		var parts []string
		for range 1 + r.IntN(2) {
			parts = append(parts, words[r.IntN(len(words))])
		}
		return strings.Join(parts, "/")
	}
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for range 1 + r.IntN(3) {
		h := tar.Header{Name: path(), Typeflag: "000551226"[r.IntN(9)], Mode: r.Int64N(0o7777), Format: []tar.Format{tar.FormatGNU, tar.FormatPAX}[r.IntN(2)]}
		if h.Typeflag == tar.TypeReg {
			h.Size = r.Int64N(3)
		} else if h.Typeflag != tar.TypeDir {
			h.Linkname = path()
		}
		if w.WriteHeader(&h) == nil {
			w.Write(make([]byte, h.Size))
		}
	}
	w.Close()
	in := b.Bytes()
	if r.IntN(3) == 0 {
		in[[]int{0, 1, 124, 126, 134, 136, 156, 157, 257, 345}[r.IntN(10)]] = "\x00\x80\xff/.07SxgLK"[r.IntN(12)]
		copy(in[148:], "        ")
		sum := 0
		for _, c := range in[:512] {
			sum += int(c)
		}
		copy(in[148:], fmt.Sprintf("%06o\x00", sum))
	}
	return in
}

// A stream is rejected with a printable error, or yields a version that other machines accept. Nothing else is left on
// disk.
func FuzzTar(f *testing.F) {
	r := rand.New(rand.NewPCG(39, 1))
	for range 250 {
		f.Add(randomTar(r))
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		top := t.TempDir()
		s := New(Config{Dir: filepath.Join(top, "files"), Space: 1 << 20})
		imported, err := s.ImportTar(t.Context(), "x", bytes.NewReader(in), Base{})
		var want []string
		switch {
		case err == nil:
			want = []string{imported.Sum, imported.Sum + listSuffix}
			l, err := readList(s.listText("x", imported.Sum))
			must(t, err)
			must(t, verifyMetadata(s.Dir("x", imported.Sum), l))
			var out bytes.Buffer
			must(t, s.Pack("x", imported.Sum, &out))
			if again, err := s.ImportTar(t.Context(), "x", &out, Base{}); again.Sum != imported.Sum {
				t.Errorf("its own stream gives another version: %v", err)
			}
		case !errors.Is(err, filekeys.ErrRefused) && !errors.Is(err, filekeys.ErrNoRoom), errors.As(err, new(*os.PathError)),
			strings.ContainsFunc(whatAndWhy(err), unicode.IsControl):
			t.Errorf("%q", err)
		}
		left, _ := filepath.Glob(filepath.Join(top, "*/*/*"))
		for i := range left {
			left[i] = filepath.Base(left[i])
		}
		if all, _ := os.ReadDir(top); len(all) != 1 || !slices.Equal(left, want) {
			t.Errorf("left are %q, and %v", left, all)
		}
	})
}

func whatAndWhy(err error) string {
	var p *problem.Error
	errors.As(err, &p)
	return p.What + p.Why
}

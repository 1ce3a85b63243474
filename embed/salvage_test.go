package embed_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
)

// The database has 10 of 30 writes. Salvage adds those that are readable in its corrupt WAL.
func TestSalvage(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c, ctx := fastConfig(t), t.Context()
	m := startReady(t, c)
	var early bytes.Buffer
	var revisions []int64
	for i := range 30 {
		r, err := m.Client().Put(ctx, fmt.Sprintf("key-%02d", i), "v")
		must(err)
		revisions = append(revisions, r.Header.Revision)
		if i == 9 {
			must(m.SendSnapshot(ctx, &early))
		}
	}
	stop(t, m)
	dir := memberdir.Dir{Data: c.Dir}
	must(os.WriteFile(dir.DB(), early.Bytes()[:early.Len()-32], 0o600))
	if left, err := (memberdir.Retained{Dir: c.Dir}).Salvage(); left != nil || err != nil {
		t.Fatalf("an intact WAL was salvaged: %+v, %v", left, err)
	}
	d, err := memberdir.Describe(dir)
	must(err)
	if found, err := memberdir.FindMarks(dir.WAL(), []uint64{0, d.LastIndex, d.LastIndex + 1}); !slices.Equal(found, memberdir.Marks{d.Last}) {
		t.Errorf("the WAL ends with %v; FindMarks returned %v, %v", d.Last, found, err)
	}

	segments, _ := filepath.Glob(filepath.Join(dir.WAL(), "*.wal"))
	f, err := os.Open(segments[0])
	must(err)
	log, err := io.ReadAll(io.LimitReader(f, 1<<16))
	must(errors.Join(err, f.Close()))
	for name, tt := range map[string]struct {
		log      []byte
		last     int
		tailOnly bool
	}{
		"it ends before the database": {log[:bytes.Index(log, []byte("key-05"))], 9, true},
		"it is empty":                 {nil, 9, false},
		"a later entry is damaged":    {bytes.Replace(log, []byte("key-20"), []byte("kez-20"), 1), 19, false},
		"garbage in the last write":   {slices.Concat(log[:bytes.Index(log, []byte("key-29"))], bytes.Repeat([]byte{0xff}, 512)), 28, true},
	} {
		must(os.WriteFile(segments[0], tt.log, 0o600))
		retained, next := memberdir.Retained{Dir: c.Dir}, filepath.Join(t.TempDir(), "next")
		retained.Remains, err = retained.Salvage()
		must(err)
		if retained.Remains.TailOnly != tt.tailOnly {
			t.Errorf("%s: TailOnly is %t", name, retained.Remains.TailOnly)
		}
		must(embed.TakeRetained(ctx, next, retained))
		if got, err := memberdir.RevisionAtRest(next); got != revisions[tt.last] {
			t.Errorf("%s: revision %d, want %d; %v", name, got, revisions[tt.last], err)
		}
	}
}

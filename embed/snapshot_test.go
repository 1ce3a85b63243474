package embed_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/testenv"
)

func TestSnapshot(t *testing.T) {
	testenv.Long(t)
	checkLeaks(t)
	m := startReady(t, fastConfig(t))
	ctx, c := t.Context(), m.Client()
	big := strings.Repeat("x", 1<<20)
	for i := range 8 { // deleting these leaves free pages
		if _, err := c.Put(ctx, "big", big[i:]); err != nil {
			t.Fatal(err)
		}
	}
	r, err := c.Delete(ctx, "big")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Compact(ctx, r.Header.Revision); err != nil {
		t.Fatal(err)
	}
	for i := range 300 { // more than one batch of the snapshot
		if _, err := c.Put(ctx, fmt.Sprint("k", i), big[:10000]); err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "the history is gone", func() bool { return m.Status().DBInUse < 5<<20 })
	path := filepath.Join(t.TempDir(), "s.db")
	saved, err := m.SaveSnapshot(ctx, path)
	if err != nil {
		t.Fatal(err)
	}
	again, err := memberdir.CheckSnapshot(path)
	if err != nil || again != saved {
		t.Errorf("saved %+v, read back %+v: %v", saved, again, err)
	}
	if saved.Revision != 310 || saved.Size > 4<<20 || saved.Auth {
		t.Errorf("%+v, want revision 310 and no free pages", saved)
	}
	if fi, err := os.Stat(path); err != nil || fi.Mode().Perm() != 0o600 || fi.Size() != saved.Size {
		t.Errorf("%v, %v", fi, err)
	}
	if _, err := m.SaveSnapshot(ctx, path); err == nil {
		t.Error("an existing file was overwritten")
	}
	if _, err := os.Stat(path); err != nil {
		t.Error("the existing file was removed:", err)
	}

	var b bytes.Buffer
	if err := m.SendSnapshot(ctx, &b); err != nil {
		t.Fatal(err)
	}
	sent := filepath.Join(t.TempDir(), "sent.db")
	if err := os.WriteFile(sent, b.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := memberdir.CheckSnapshot(sent); err != nil || got.Revision != saved.Revision {
		t.Errorf("sent: %+v, %v", got, err)
	}

	cancelled, cancel := context.WithCancel(ctx)
	cancel()
	gone := filepath.Join(t.TempDir(), "gone.db")
	if _, err := m.SaveSnapshot(cancelled, gone); !errors.Is(err, context.Canceled) {
		t.Error("with a cancelled context:", err)
	}
	stop(t, m)
	if _, err := m.SaveSnapshot(ctx, gone); !errors.Is(err, embed.ErrStopped) {
		t.Error("on a stopped member:", err)
	}
	if _, err := os.Stat(gone); err == nil {
		t.Error("a partial snapshot was left behind")
	}
}

// Corruption is detected anywhere in a snapshot.
func TestCheckSnapshotDamaged(t *testing.T) {
	m := startReady(t, fastConfig(t))
	if _, err := m.Client().Put(t.Context(), "k", "v"); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "s.db")
	if _, err := m.SaveSnapshot(t.Context(), path); err != nil {
		t.Fatal(err)
	}
	intact, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	try := func(what string, content []byte) {
		t.Helper()
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := memberdir.CheckSnapshot(path); !errors.Is(err, embed.ErrSnapshot) {
			t.Errorf("%s: %v", what, err)
		}
	}
	for at := 0; at < len(intact); at += 509 {
		b := bytes.Clone(intact)
		b[at] ^= 0x40
		try(fmt.Sprint("byte ", at), b)
	}
	for _, n := range []int{0, 1, 32, 4096, len(intact) / 2, len(intact) - 32, len(intact) - 1} {
		try(fmt.Sprint("cut at ", n), intact[:n])
	}
	try("text", []byte(strings.Repeat("hello\n", 1000)))
	for what, path := range map[string]string{"a directory": t.TempDir(), "nothing": filepath.Join(t.TempDir(), "x")} {
		if _, err := memberdir.CheckSnapshot(path); !errors.Is(err, embed.ErrSnapshot) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// A snapshot leaves free space for writes, even if it outgrows its estimate.
func TestSnapshotLeavesFreeSpace(t *testing.T) {
	c := fastConfig(t)
	free, err := memberdir.FreeBytes(c.Dir)
	if err != nil {
		t.Fatal(err)
	}
	c.MinFreeBytes = free * 2 / 3
	m := startReady(t, c)
	path := filepath.Join(t.TempDir(), "s.db")
	if _, err := m.SaveSnapshot(t.Context(), path); !errors.Is(err, embed.ErrNoSpace) {
		t.Error(err)
	}
	if _, err := os.Stat(path); err == nil {
		t.Error("the snapshot file was created")
	}
	var b bytes.Buffer
	if err := m.SendSnapshot(t.Context(), &b); err != nil || b.Len() == 0 {
		t.Errorf("sent without a file: %d bytes, %v", b.Len(), err)
	}
}

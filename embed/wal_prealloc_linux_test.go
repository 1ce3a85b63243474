package embed_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/testenv"
)

// The disk fills after the start. During a start, etcd's allocation races with that of the current segment.
func TestSegmentIsAllocatedOnceSpaceIsFree(t *testing.T) {
	if !testenv.InOwnMounts(t) {
		return
	}
	embed.SmallSegments() // the test has a process of its own
	c := fastConfig(t)
	c.WALDir = t.TempDir()
	testenv.Mount(t, c.WALDir, "size=4m")
	warning := logRecorder{"the next WAL segment", make(chan struct{}, 1)}
	c.Logger = slog.New(warning)
	m := startReady(t, c)
	awaitSegment := func(name string) {
		eventually(t, name+" is allocated", func() bool {
			fi, err := os.Stat(filepath.Join(c.WALDir, "wal", name))
			return err == nil && fi.Size() > 0
		})
	}
	awaitSegment("0.tmp")

	free, err := memberdir.FreeBytes(c.WALDir)
	if err != nil {
		t.Fatal(err)
	}
	ballast := filepath.Join(c.WALDir, "ballast")
	if err := os.WriteFile(ballast, make([]byte, free-128<<10), 0o600); err != nil {
		t.Fatal(err)
	}
	taken := m.TakeNextSegment()
	defer taken.Close() // it occupies its space until then
	waitFor(t, "the failed allocation", warning.matched)

	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	awaitSegment("1.tmp")
	for range 20 {
		if _, err := m.Client().Put(t.Context(), "k", strings.Repeat("x", 32<<10)); err != nil {
			t.Fatal(err)
		}
	}
}

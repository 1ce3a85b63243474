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

// startOnFullDisk restarts a member whose disk has no space for the next WAL segment. It returns the file that fills
// the disk.
func startOnFullDisk(t *testing.T) (m *embed.Member, ballast string) {
	embed.SmallSegments() // the test has a process of its own
	c := fast(t)
	c.WALDir = t.TempDir()
	testenv.Mount(t, c.WALDir, "size=4m")
	stop(t, startReady(t, c))
	free, err := memberdir.FreeBytes(c.WALDir)
	if err != nil {
		t.Fatal(err)
	}
	ballast = filepath.Join(c.WALDir, "ballast")
	if err := os.WriteFile(ballast, make([]byte, free-128<<10), 0o600); err != nil {
		t.Fatal(err)
	}
	warning := hearer{"the next WAL segment", make(chan struct{}, 1)}
	c.Logger = slog.New(warning)
	m = startReady(t, c)
	waitFor(t, "the failed allocation", warning.heard)
	return m, ballast
}

func TestSegmentIsAllocatedOnceSpaceIsFree(t *testing.T) {
	if !testenv.InOwnMounts(t) {
		return
	}
	m, ballast := startOnFullDisk(t)
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the segment is allocated", func() bool {
		fi, err := os.Stat(filepath.Join(filepath.Dir(ballast), "wal", "0.tmp"))
		return err == nil && fi.Size() > 0
	})
	for range 20 {
		if _, err := m.Client().Put(t.Context(), "k", strings.Repeat("x", 32<<10)); err != nil {
			t.Fatal(err)
		}
	}
}

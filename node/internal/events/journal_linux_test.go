package events

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/testenv"
)

func TestJournalOnFullDisk(t *testing.T) {
	if !testenv.InOwnMounts(t) {
		return
	}
	dir := t.TempDir()
	testenv.Mount(t, dir, "size=4m")
	cfg := journalIn(dir)
	cfg.KeepFree = 3 << 20
	runOnce(cfg, "stopped")
	if names, _ := os.ReadDir(dir); len(names) > 0 {
		t.Fatalf("it has taken %v from the reserve", names)
	}
	cfg.KeepFree = 1 << 20
	runOnce(cfg, "stopped")
	if os.WriteFile(filepath.Join(dir, "filler"), make([]byte, 4<<20), 0o600) == nil {
		t.Fatal("the disk is not full")
	}
	runOnce(cfg, strings.Fields(strings.Repeat("problem ", 200))...) // several pages
	if all := stored(t, cfg); len(all) != 201 {
		t.Errorf("a full disk has %d events", len(all))
	}
}

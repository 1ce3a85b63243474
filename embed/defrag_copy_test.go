package embed_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/quorate/quorate/embed"
)

// A start removes the copy that a killed defragmentation has left, but not that of a member which still runs.
func TestStartRemovesDefragCopy(t *testing.T) {
	t.Parallel()
	cfg := fastConfig(t)
	m := startReady(t, cfg)
	left := filepath.Join(cfg.Dir, "member", "snap", "db.tmp.123456")
	if err := os.WriteFile(left, []byte("half a database"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := embed.Start(t.Context(), cfg); !errors.Is(err, embed.ErrDirInUse) {
		t.Fatalf("a second member: %v", err)
	}
	if _, err := os.Stat(left); err != nil {
		t.Errorf("while the first member runs: %v", err)
	}
	stop(t, m)
	startReady(t, cfg)
	if _, err := os.Stat(left); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("after a restart: %v", err)
	}
}

package embed_test

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
)

// An unreadable directory is not reported as empty: a node would start from scratch on it.
func TestInspectUnreadableDirectory(t *testing.T) {
	cfg := fastConfig(t)
	cfg.WALDir = t.TempDir()
	if err := os.WriteFile(filepath.Join(cfg.WALDir, "wal"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if d, err := embed.Inspect(cfg); err == nil {
		t.Errorf("Inspect returned %+v, want an error", d)
	}
}

// Nor is a database whose WAL is missing, as when that disk is not mounted.
func TestInspectWithoutLog(t *testing.T) {
	cfg := fastConfig(t)
	cfg.WALDir = t.TempDir()
	stop(t, startReady(t, cfg))
	cfg.WALDir = t.TempDir()
	if d, err := embed.Inspect(cfg); !errors.Is(err, embed.ErrDamaged) {
		t.Errorf("Inspect returned %+v, %v, want ErrDamaged", d, err)
	}
}

func TestInspect(t *testing.T) {
	cfg := fastConfig(t)
	d, err := embed.Inspect(cfg)
	if err != nil || !reflect.DeepEqual(d, memberdir.Directory{}) {
		t.Errorf("an empty directory: %+v, %v", d, err)
	}
	m := startReady(t, cfg)
	s := m.Status()
	stop(t, m)
	d, err = embed.Inspect(cfg)
	if err != nil || !d.Log || d.Unborn || d.MemberID != s.ID || d.ClusterID != s.ClusterID {
		t.Errorf("a member's directory: %+v, %v, want the IDs of %+v", d, err, s)
	}
}

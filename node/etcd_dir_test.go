package node_test

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// etcdDir makes dir look like the data directory of an etcd, and returns the path of its database.
func etcdDir(t *testing.T, dir string) string {
	db := filepath.Join(dir, "member", "snap", "db")
	if err := errors.Join(os.MkdirAll(filepath.Dir(db), 0o700), os.WriteFile(db, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	return db
}

func TestStartOnEtcdDirectory(t *testing.T) {
	t.Parallel()
	for _, below := range []string{"", "etcd", "etcd/data"} {
		cfg := node.Config{DataDir: testenv.ShortDir(t)}
		etcdDir(t, filepath.Join(cfg.DataDir, below))
		_, err := node.Start(t.Context(), cfg)
		for _, err := range []error{err, cfg.Preflight()} {
			if err == nil || !strings.Contains(err.Error(), "peer app import") {
				t.Errorf("with etcd's data in %q: %v", below, err)
			}
		}
	}

	// A node that has used the directory starts, and warns.
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cfg := node.Config{DataDir: testenv.ShortDir(t), Logger: slog.New(slog.NewTextHandler(log, nil))}
	for range 2 {
		n, err := node.Start(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		n.Close()
		etcdDir(t, cfg.DataDir)
	}
	if text, _ := os.ReadFile(log.Name()); strings.Count(string(text), "has the data of an etcd") != 1 {
		t.Errorf("the log has:\n%s", text)
	}
}

func TestImportLeavesSourceInTheWay(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ source, etcdWAL, other string }{
		{source: "d/etcd"}, {source: "d/etcd/data"}, {source: "d/etcd.next"}, {source: "old", etcdWAL: "w/wal"}, {source: "old", other: "d/etcd/data"},
	} {
		root := t.TempDir()
		db := etcdDir(t, filepath.Join(root, tt.source))
		opts := node.RestoreOptions{App: "shop"}
		if tt.etcdWAL != "" {
			opts.EtcdWALDir = filepath.Join(root, tt.etcdWAL)
		}
		etcdDir(t, filepath.Join(root, tt.etcdWAL+tt.other))
		cfg := node.Config{DataDir: filepath.Join(root, "d"), WALDir: filepath.Join(root, "w"), Apps: []node.App{{Name: "shop"}}}
		_, err := node.Restore(t.Context(), cfg, filepath.Join(root, tt.source), opts)
		if _, gone := os.Stat(db); gone != nil || err == nil || !strings.Contains(err.Error(), "in the node's way") {
			t.Errorf("%+v: %v; the source: %v", tt, err, gone)
		}
	}
}

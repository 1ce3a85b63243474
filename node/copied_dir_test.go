package node_test

import (
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/quorate/quorate/node"
)

// No command on a copy of a data directory touches the WAL of the original.
func TestCopiedDirectoryLeavesWALAlone(t *testing.T) {
	t.Parallel()
	root, ctx := t.TempDir(), testContext(t, time.Minute)
	cfg := node.Config{DataDir: filepath.Join(root, "d"), WALDir: filepath.Join(root, "w")}
	n := start(t, cfg)
	put(t, ctx, n)
	saved, err := n.SaveSnapshot(ctx)
	if err := errors.Join(err, n.Close()); err != nil {
		t.Fatal(err)
	}
	copied := node.Config{DataDir: filepath.Join(root, "copy")}
	copyDir(t, cfg.DataDir, copied.DataDir)
	if _, err := node.Restore(ctx, copied, saved.Path, node.RestoreOptions{NoWait: true}); !errors.Is(err, node.ErrDataDir) {
		t.Errorf("restore: %v", err)
	}
	if _, err := node.Reset(copied); !errors.Is(err, node.ErrDataDir) {
		t.Errorf("reset: %v", err)
	}
	if _, err := node.Erase(copied, node.EraseOptions{Confirmed: true}); !errors.Is(err, node.ErrDataDir) {
		t.Errorf("erase: %v", err)
	}
	if r, err := start(t, cfg).Etcd().Get(ctx, "k"); err != nil || len(r.Kvs) != 1 {
		t.Errorf("the original reads %v, %v", r, err)
	}
}

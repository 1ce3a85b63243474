package node_test

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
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

// The factory reset finds the files without being told where they are, also after a plain reset. It fails if their
// disk is missing.
func TestEraseFindsRecordedFiles(t *testing.T) {
	t.Parallel()
	if runtime.GOOS == "windows" {
		t.Skip("Windows has no distributed files")
	}
	source := t.TempDir()
	if err := os.WriteFile(source+"/list", []byte("a customer"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, cfg := range map[string]node.Config{"single": {}, "reset": {}, "member": clusterConfigs(t, 1)[0]} {
		root := testenv.ShortDir(t)
		cfg.DataDir, cfg.Files.Dir = root+"/d", root+"/files"
		n := start(t, cfg)
		must(n.Files("customers").Put(testContext(t, time.Minute), source))
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
		erase := func() error {
			_, err := node.Erase(node.Config{DataDir: cfg.DataDir}, node.EraseOptions{Confirmed: true})
			return err
		}
		if name == "reset" {
			must(node.Reset(node.Config{DataDir: cfg.DataDir}))
		} else if os.Rename(cfg.Files.Dir, root+"/unmounted") != nil || !errors.Is(erase(), node.ErrDataDir) || os.Rename(root+"/unmounted", cfg.Files.Dir) != nil {
			t.Errorf("%s: it is erased although the disk of its files is missing", name)
		}
		if err, left := erase(), must(os.ReadDir(cfg.Files.Dir)); err != nil || len(left) > 0 {
			t.Errorf("%s: %v is left: %v", name, left, err)
		}
	}
}

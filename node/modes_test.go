package node_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// At each pod start, Kubernetes makes a volume's contents readable and writable by the pod's fsGroup.
func TestVolumeOfAGroup(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(testenv.ShortDir(t), "data")
	give := func(more fs.FileMode) {
		t.Helper()
		err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			fi, err := e.Info()
			if err != nil {
				return err
			}
			mode := fi.Mode() | more&0o066
			if e.IsDir() {
				mode = fi.Mode() | more | fs.ModeSetgid
			}
			return os.Chmod(path, mode)
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	n := start(t, node.Config{DataDir: dir})
	id := n.Status().ID
	n.Close()
	give(0o070)
	n = start(t, node.Config{DataDir: dir})
	if got := n.Status().ID; got != id {
		t.Errorf("it was %s and is %s", id, got)
	}
	n.Close()
	for _, name := range []string{"", "cluster.secret", "tls", "etcd/member/wal"} {
		if fi, err := os.Stat(filepath.Join(dir, name)); err != nil || fi.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s is still open: %v, %v", name, fi.Mode(), err)
		}
	}
	// World-readable data needs an operator's review, and one command fixes the modes.
	give(0o077)
	_, err := node.Start(t.Context(), node.Config{DataDir: dir})
	if p, ok := errors.AsType[*node.Error](err); !errors.Is(err, node.ErrDataDir) || !ok || !strings.Contains(p.Do, "chmod -R go= "+dir) {
		t.Fatalf("open to all: %v", err)
	}
	// A directory that no node has created may belong to another program.
	other := filepath.Join(testenv.ShortDir(t), "shared")
	if err := errors.Join(os.Mkdir(other, 0o700), os.Chmod(other, 0o770)); err != nil {
		t.Fatal(err)
	}
	if _, err := node.Start(t.Context(), node.Config{DataDir: other}); !errors.Is(err, node.ErrDataDir) {
		t.Errorf("a shared directory: %v", err)
	}
}

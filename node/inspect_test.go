package node_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// describeFiles lists the files below dir with their modification time and mode.
func describeFiles(t *testing.T, dir string) string {
	t.Helper()
	var all strings.Builder
	err := filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		fi, err := e.Info()
		if err == nil {
			all.WriteString(path + fi.ModTime().Format(time.RFC3339Nano) + fi.Mode().String() + "\n")
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all.String()
}

func TestInspect(t *testing.T) {
	t.Parallel()
	dir := testenv.ShortDir(t)
	cfg := node.Config{DataDir: filepath.Join(dir, "data"), EtcdConfig: noFsync}
	if in := node.Inspect(cfg); in.ID != "" || !in.Missing || len(in.Problems) != 0 {
		t.Errorf("without data: %+v", in)
	}
	if _, err := os.Stat(cfg.DataDir); err == nil {
		t.Error("it made the data directory")
	}
	n := start(t, cfg)
	store(t, n, "k", "v")
	if in := node.Inspect(cfg); !in.Running || in.Missing || in.ID != n.Status().ID || len(in.Problems) != 0 {
		t.Errorf("beside the node: %+v", in)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	before := describeFiles(t, dir)
	if in := node.Inspect(cfg); in.Running || in.ID != n.Status().ID || len(in.Problems) != 0 {
		t.Errorf("of the stopped node: %+v", in)
	}
	path := filepath.Join(cfg.DataDir, "state.json")
	state, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	grows := cfg
	grows.Cluster = "acme"
	grows.Secret = node.SecretText(node.NewSecret())
	grows.Join = []string{"127.0.0.1"}
	grows.StartAlone = true
	if in := node.Inspect(grows); in.Running || len(in.Problems) != 0 {
		t.Errorf("of the stopped node, whose data are to be those of a cluster: %+v", in)
	}
	if after := describeFiles(t, dir); after != before {
		t.Errorf("it changed\n%s\nto\n%s", before, after)
	}
	for _, tt := range []struct{ what, path, content, code string }{
		{"a state file of a newer build", path, strings.Replace(string(state), `"format": 2`, `"format": 99`, 1), "state-newer"},
		{"a damaged state file", path, "{", "state-damaged"},
		{"a damaged database", filepath.Join(cfg.DataDir, "etcd", "member", "snap", "db"), "x", "data-damaged"},
	} {
		was, err := os.ReadFile(tt.path)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(tt.path, []byte(tt.content), 0o600); err != nil {
			t.Fatal(err)
		}
		os.Remove(filepath.Join(cfg.DataDir, "state.copy")) // it would be used instead
		_, serr := node.Start(t.Context(), cfg)
		if in := node.Inspect(cfg); len(in.Problems) != 1 || in.Problems[0].Code != tt.code || serr == nil || serr.Error() != in.Problems[0].String() {
			t.Errorf("%s: %+v, and Start returned %v", tt.what, in, serr)
		}
		if err := os.WriteFile(tt.path, was, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

package node_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/nodetest"
)

func TestSweep(t *testing.T) {
	tmp := t.TempDir()
	t.Setenv("TMPDIR", tmp)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	start := func(dir string) *node.Node {
		n, err := node.Start(t.Context(), node.Config{DataDir: dir})
		check(err)
		t.Cleanup(func() { n.Close() })
		return n
	}
	at := func(name string) string { return filepath.Join(tmp, datadir.TemporaryPrefix+name) }
	running := start("").DataDir()
	for _, name := range []string{"dead", "adopted", "original", "foreign"} {
		check(os.Mkdir(at(name), 0o700))
		check(datadir.Dir{Path: at(name)}.MarkTemporary())
	}
	check(os.Mkdir(at("unmarked"), 0o700))
	check(os.Rename(at("original"), at("moved")))
	check(os.Mkdir(at("original"), 0o700))
	check(start(at("adopted")).Close())
	isForeign := os.Chown(at("foreign"), os.Geteuid()+1, -1) == nil // needs root

	start("")
	for path, want := range map[string]bool{
		filepath.Join(running, "temporary"): true,
		at("dead"):                          false,
		at("adopted"):                       true,
		at("moved"):                         true,
		at("unmarked"):                      true,
		at("foreign"):                       isForeign,
	} {
		if _, err := os.Stat(path); (err == nil) != want {
			t.Errorf("%s: %v; want it retained: %v", path, err, want)
		}
	}
}

func TestEmptyDataDir(t *testing.T) {
	cfg := node.Config{DataDir: t.TempDir()}
	if err := os.Chmod(cfg.DataDir, 0o755); err != nil {
		t.Fatal(err)
	}
	checkMode := func(want os.FileMode) {
		t.Helper()
		if info, err := os.Stat(cfg.DataDir); err != nil || info.Mode().Perm() != want {
			t.Errorf("the directory is %v, %v; want mode %v", info, err, want)
		}
	}
	if err := cfg.Preflight(); err != nil {
		t.Error(err)
	}
	checkMode(0o755)
	nodetest.New(t, cfg)
	checkMode(0o700)
}

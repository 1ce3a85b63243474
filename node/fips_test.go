package node_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/node"
)

// Start refuses to run in FIPS 140-3 only mode. GODEBUG is read at process start, so the test re-executes itself.
func TestFIPSOnly(t *testing.T) {
	t.Parallel()
	if !strings.Contains(os.Getenv("GODEBUG"), "fips140=only") {
		c := exec.Command(os.Args[0], "-test.run", "^TestFIPSOnly$", "-test.v")
		c.Env = append(os.Environ(), "GODEBUG=fips140=only")
		if out, err := c.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS") {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	dir := filepath.Join(t.TempDir(), "data")
	_, err := node.Start(t.Context(), node.Config{DataDir: dir})
	if p, ok := errors.AsType[*node.Error](err); !errors.Is(err, node.ErrConfig) || !ok || !strings.Contains(p.Do, "GODEBUG=fips140=on") {
		t.Errorf("got %v, want advice about GODEBUG", err)
	}
	if _, err := os.Stat(dir); err == nil {
		t.Error("the data directory was created")
	}
}

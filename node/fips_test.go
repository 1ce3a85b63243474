package node_test

import (
	"crypto/fips140"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// inFIPSMode reports whether the process runs in that mode. GODEBUG is read at process start, so otherwise inFIPSMode
// has run the test in a new process, and the caller must return.
func inFIPSMode(t *testing.T, mode string) bool {
	t.Helper()
	setting := "fips140=" + mode
	if strings.Contains(os.Getenv("GODEBUG"), setting) {
		return true
	}
	c := exec.Command(os.Args[0], "-test.run", "^"+t.Name()+"$", "-test.v")
	c.Env = append(os.Environ(), "GODEBUG="+setting)
	if out, err := c.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS") {
		t.Fatalf("%v\n%s", err, out)
	}
	return false
}

// Three nodes form a cluster, encrypt a backup, and survive the loss of one.
func TestFIPSCluster(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	if !inFIPSMode(t, "on") {
		return
	}
	if !fips140.Enabled() {
		t.Fatal("FIPS mode is off")
	}
	vault, keys := testenv.ShortDir(t), filepath.Join(testenv.ShortDir(t), "keys")
	key := newBackupKey(t, keys)
	var nodes []*node.Node
	for _, cfg := range clusterConfigs(t, 3) {
		cfg.EtcdConfig, cfg.CopySnapshot = noFsync, node.CopyInto(vault, 0)
		cfg.Snapshots = node.Snapshots{Every: time.Millisecond, EncryptTo: keys}
		nodes = append(nodes, start(t, cfg))
	}
	store(t, nodes[0], "k", "tulip-42")
	awaitEncryptedBackup(t, nodes[0], vault, key, "tulip-42")
	eventually(t, "a node may stop", nodes[0], func() bool {
		return slices.ContainsFunc(nodes[0].Status().Members, func(m node.MemberStatus) bool { return m.Self && m.SafeToStop })
	})
	if err := nodes[0].Close(); err != nil {
		t.Fatal(err)
	}
	put(t, testContext(t, time.Minute), nodes[1])
}

// Start refuses to run in FIPS 140-3 only mode.
func TestFIPSOnly(t *testing.T) {
	t.Parallel()
	if !inFIPSMode(t, "only") {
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

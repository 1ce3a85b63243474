package node_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// fastTiming is fast, but still lets an election succeed on a busy machine.
var fastTiming = node.Timing{Tick: 50 * time.Millisecond, Election: time.Second}

// clusterConfigs returns the configurations of n local nodes with the same join list.
func clusterConfigs(t *testing.T, n int) []node.Config {
	t.Helper()
	first := reservePorts(t, 3*n)
	dir, secret := testenv.ShortDir(t), node.SecretText(node.NewSecret())
	var cfgs []node.Config
	for i := range n {
		cfgs = append(cfgs, node.Config{
			Name: fmt.Sprint("n", i+1), Cluster: "test", DataDir: filepath.Join(dir, fmt.Sprint("n", i+1)), Secret: secret, BasePort: first + 3*i,
			Timing: fastTiming,
		})
	}
	join := joinOf(cfgs...)
	for i := range cfgs {
		cfgs[i].Join = join
	}
	return cfgs
}

// reservePorts reserves n consecutive ports for the test, and returns the first.
func reservePorts(t *testing.T, n int) int {
	t.Helper()
	first, release, err := listen.ReservePorts(n)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	return first
}

// joinOf returns the join list for these nodes.
func joinOf(cfgs ...node.Config) []string {
	var join []string
	for _, c := range cfgs {
		join = append(join, fmt.Sprintf("127.0.0.1:%d", c.BasePort))
	}
	return join
}

// otherNodeConfig returns cfg with a new name, directory and ports.
func otherNodeConfig(t *testing.T, cfg node.Config, name string) node.Config {
	t.Helper()
	cfg.Name = name
	cfg.BasePort = reservePorts(t, 3)
	cfg.Ports = nil
	cfg.DataDir = filepath.Join(testenv.ShortDir(t), name)
	return cfg
}

// awaitProblemText waits until n reports a problem with that code whose text contains all substrings.
func awaitProblemText(t *testing.T, n *node.Node, code string, substrings ...string) node.Problem {
	t.Helper()
	var found node.Problem
	eventually(t, fmt.Sprintf("%s has the problem %s %q", n.Status().Name, code, substrings), n, func() bool {
		for _, p := range n.Status().Problems {
			text := p.What + "; " + p.Why + "; " + p.Do
			if p.Code == code && !slices.ContainsFunc(substrings, func(s string) bool { return !strings.Contains(text, s) }) {
				found = p
				return true
			}
		}
		return false
	})
	return found
}

// eventually waits until ok returns true. On timeout it fails with the status of n.
func eventually(t *testing.T, what string, n *node.Node, ok func() bool) {
	t.Helper()
	if !testenv.Poll(3*time.Minute, ok) {
		t.Fatalf("timed out waiting until %s\n%+v", what, n.Status())
	}
}

// put retries k = v until it is acknowledged, since a leader change leaves the outcome unknown.
func put(t *testing.T, ctx context.Context, n *node.Node) {
	t.Helper()
	for {
		_, err := n.Etcd().Put(ctx, "k", "v")
		if err == nil {
			return
		}
		if ctx.Err() != nil {
			t.Fatalf("put: %v\n%+v", err, n.Status())
		}
	}
}

// copyDir copies a data directory, as cloning a disk would.
func copyDir(t *testing.T, from, to string) {
	t.Helper()
	if err := os.RemoveAll(to); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(to, os.DirFS(from)); err != nil && !errors.Is(err, os.ErrInvalid) {
		t.Fatal(err)
	}
	err := filepath.WalkDir(to, func(path string, d os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			return os.Chmod(path, 0o700)
		}
		return os.Chmod(path, 0o600) // CopyFS makes them world-readable
	})
	if err != nil {
		t.Fatal(err)
	}
}

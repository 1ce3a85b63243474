package node_test

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/recipes"
)

// A killed process holds its locks until their TTL expires or a guard releases them.
func TestGuard(t *testing.T) {
	t.Parallel()
	here, third := twoNodesAndProcess(t)
	third.Hold = []string{"guarded", "guarded too"}
	startProcess(t, third)
	g := node.NewGuard(third.DataDir)
	defer g.Close()
	if _, err := g.Take(); !errors.Is(err, node.ErrInUse) {
		t.Fatalf("the process is running, and its locks can be taken: %v", err)
	}
	if err := g.Warm(testContext(t, 30*time.Second)); err != nil {
		t.Error(err)
	}
	killLockOwner(t, third.DataDir)
	var left *node.Legacy
	ctx := testContext(t, 30*time.Second)
	for {
		var err error
		if left, err = g.Take(); err == nil {
			break
		}
		if !errors.Is(err, node.ErrInUse) || ctx.Err() != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Millisecond)
	}
	if left.Empty() {
		t.Fatal("it held nothing")
	}
	if err := left.Release(ctx); err != nil {
		t.Fatal(err)
	}
	for _, name := range third.Hold {
		if _, err := here[0].Mutex(name).Lock(ctx); err != nil { // its TTL is longer
			t.Errorf("%s: %v", name, err)
		}
	}
	if left, err := g.Take(); err != nil {
		t.Error(err)
	} else {
		left.Drop()
	}
}

func TestGuardUsesOtherAddresses(t *testing.T) {
	t.Parallel()
	_, third := twoNodesAndProcess(t)
	third.Hold = []string{"guarded"}
	startProcess(t, third)
	g := node.NewGuard(third.DataDir)
	defer g.Close()
	killLockOwner(t, third.DataDir)
	ctx := testContext(t, 30*time.Second)
	left, err := g.Take()
	for ; errors.Is(err, node.ErrInUse) && ctx.Err() == nil; left, err = g.Take() {
		time.Sleep(time.Millisecond)
	}
	if err != nil {
		t.Fatal(err)
	}
	dir := datadir.Dir{Path: third.DataDir}
	s, err := dir.LoadState()
	if err != nil {
		t.Fatal(err)
	}
	for i, p := range s.Peers {
		s.Peers[i].RPC, s.Peers[i].Other = netip.AddrPortFrom(p.RPC.Addr(), 1), p.RPC
	}
	if err := errors.Join(dir.SaveState(s), left.Release(ctx)); err != nil {
		t.Error(err)
	}
}

// Closing a node does not let a guard release its locks: a callback may still be running in the process.
func TestGuardOfAClosedNode(t *testing.T) {
	dir := filepath.Join(testenv.ShortDir(t), "data")
	n := start(t, node.Config{DataDir: dir})
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := node.NewGuard(dir).Take(); !errors.Is(err, node.ErrInUse) {
		t.Errorf("this process is running, and Take returned %v", err)
	}
}

// A lease whose deadline was promised to a caller is not revoked early.
func TestGuardHonorsPromisedDeadlines(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	here, third := twoNodesAndProcess(t)
	third.Hold, third.ReadDeadline = []string{"told"}, true
	startProcess(t, third)
	killLockOwner(t, third.DataDir)
	g := node.NewGuard(third.DataDir)
	defer g.Close()
	ctx := testContext(t, 30*time.Second)
	for {
		left, err := g.Take()
		if err == nil {
			if err := left.Release(ctx); err != nil && !left.Empty() {
				t.Error(err)
			}
			break
		}
		if !errors.Is(err, node.ErrInUse) || ctx.Err() != nil {
			t.Fatal(err)
		}
	}
	if _, err := here[0].Mutex("told").TryLock(ctx); !errors.Is(err, recipes.ErrLocked) {
		t.Errorf("the lock is free before its deadline: %v", err)
	}
}

// killLockOwner kills the process whose PID is in the directory's lock file.
func killLockOwner(t *testing.T, dir string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	note, err := os.ReadFile(filepath.Join(dir, "lock"))
	if err != nil {
		t.Fatal(err)
	}
	pid, _, _ := strings.Cut(string(note), "\n")
	if out, err := exec.CommandContext(ctx, "kill", "-9", pid).CombinedOutput(); err != nil {
		t.Fatalf("kill %s (%s): %v: %s", pid, note, err, out)
	}
}

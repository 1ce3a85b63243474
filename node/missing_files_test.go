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

// A node recreates sockets that were removed, for example when another unit with the same RuntimeDirectory= stops.
// Otherwise it would keep running unreachable.
func TestRemovedSocketsComeBack(t *testing.T) {
	t.Parallel()
	run := filepath.Join(testenv.ShortDir(t), "run")
	n := start(t, node.Config{Socket: filepath.Join(run, "peer.sock")})
	ctx := testContext(t, time.Minute)
	if err := n.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(run); err != nil {
		t.Fatal(err)
	}
	if err := (node.Remote{Socket: n.Socket()}).WaitReady(ctx, true); err != nil {
		t.Fatal(err)
	}
	awaitEvent(t, n, "socket_reopened", n.Socket())
	awaitEvent(t, n, "socket_reopened", filepath.Join(run, "etcd.sock"))
	c, err := node.Dial(ctx, n.Socket())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close(ctx)
	if _, err := c.Mutex("m").Lock(ctx); err != nil {
		t.Error(err)
	}
}

// A socket that cannot be recreated is reported.
func TestRemovedSocketIsReported(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	run := filepath.Join(testenv.ShortDir(t), "run")
	n := start(t, node.Config{Socket: filepath.Join(run, "peer.sock")})
	if err := os.RemoveAll(run); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(run, nil, 0o600); err != nil { // root may make any directory, but not here
		t.Fatal(err)
	}
	p := awaitProblem(t, n, "socket-gone")
	if !strings.Contains(p.Why, "not a directory") || !strings.Contains(p.Do, run) {
		t.Errorf("problem = %+v", p)
	}
	if err := os.Remove(run); err != nil {
		t.Fatal(err)
	}
	awaitEvent(t, n, "problem_solved", "socket-gone")
	if err := (node.Remote{Socket: n.Socket()}).WaitReady(testContext(t, time.Minute), false); err != nil {
		t.Error(err)
	}
}

// A node whose data was removed or unmounted keeps serving from its open files, so it must report the loss.
func TestLostDataIsReported(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for _, lost := range []string{"", "etcd", "etcd/member/wal"} {
		t.Run("data/"+lost, func(t *testing.T) {
			t.Parallel()
			dir := testenv.ShortDir(t)
			n := start(t, node.Config{DataDir: filepath.Join(dir, "data"), Socket: filepath.Join(dir, "run", "peer.sock")})
			if err := n.Ready(testContext(t, time.Minute)); err != nil {
				t.Fatal(err)
			}
			was := filepath.Join(dir, "data", lost)
			if err := os.Rename(was, filepath.Join(dir, "away")); err != nil {
				t.Fatal(err)
			}
			if p := awaitProblem(t, n, "data-gone"); !strings.Contains(p.Do, "snapshot save") || !strings.Contains(p.What, was) {
				t.Errorf("problem = %+v", p)
			}
			if err := os.Rename(filepath.Join(dir, "away"), was); err != nil {
				t.Fatal(err)
			}
			awaitEvent(t, n, "problem_solved", "data-gone")
		})
	}
}

func awaitProblem(t *testing.T, n *node.Node, code string) node.Problem {
	t.Helper()
	awaitEvent(t, n, "problem", code)
	for _, p := range n.Status().Problems {
		if p.Code == code {
			return p
		}
	}
	t.Fatalf("no problem %s in %+v", code, n.Status().Problems)
	return node.Problem{}
}

func awaitEvent(t *testing.T, n *node.Node, kind, name string) {
	t.Helper()
	for e, err := range n.Events(testContext(t, time.Minute)) {
		if err != nil {
			t.Fatalf("no event %s of %s: %v", kind, name, err)
		}
		if e.Type == kind && e.Name == name {
			return
		}
	}
}

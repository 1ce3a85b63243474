package node_test

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// A node reports that its guard has exited, but not that it never had one.
func TestGuardGone(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	dir := filepath.Join(testenv.ShortDir(t), "data")
	n := start(t, node.Config{DataDir: dir, EtcdConfig: noFsync})
	gone := func() bool {
		return slices.ContainsFunc(n.Status().Problems, func(p node.Problem) bool { return p.Code == "guard-gone" })
	}
	ctx := testContext(t, time.Minute)
	for delay := 2 * time.Second; !gone(); delay *= 2 {
		if ctx.Err() != nil {
			t.Fatal("the guard's exit is not reported")
		}
		g := node.NewGuard(dir)
		g.Warm(ctx) // fails, because there are no other nodes
		time.Sleep(delay)
		if gone() {
			t.Error("a running guard is reported as gone")
		}
		g.Close()
		time.Sleep(delay)
	}
	never := start(t, node.Config{DataDir: filepath.Join(testenv.ShortDir(t), "data"), EtcdConfig: noFsync})
	time.Sleep(2 * time.Second)
	if ps := never.Status().Problems; slices.ContainsFunc(ps, func(p node.Problem) bool { return p.Code == "guard-gone" }) {
		t.Errorf("a node that never had a guard reports: %v", ps)
	}
}

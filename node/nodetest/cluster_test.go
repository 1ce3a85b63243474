package nodetest_test

import (
	"context"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
)

// An isolated leader loses quorum and is replaced. It still serves serializable reads, and recovers after Heal.
func TestClusterIsolate(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	ctx := testContext(t, 20*time.Second)
	first := c.Leader()
	put(t, ctx, c.Node(first), "k", "before")

	c.Isolate(first)
	second := c.Leader()
	if second == first {
		t.Fatalf("node %d leads and is isolated", first)
	}
	until(t, ctx, "the isolated node sees that it has no quorum", func() bool { return !c.Node(first).Status().Quorum })
	put(t, ctx, c.Node(second), "k", "after")
	if v := get(t, ctx, c.Node(first), "k", clientv3.WithSerializable()); v != "before" {
		t.Errorf("the isolated node's disk reports %q", v)
	}
	short, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
	defer cancel()
	if r, err := c.Node(first).Etcd().Get(short, "k"); err == nil {
		t.Errorf("the isolated node answered %v", r)
	}

	c.Heal(first)
	if v := get(t, ctx, c.Node(first), "k"); v != "after" {
		t.Errorf("the healed node reports %q", v)
	}
	until(t, ctx, "the healed node sees that it has quorum", func() bool { return c.Node(first).Status().Quorum })
}

// A voter whose raft port alone is blocked must be reported by the others, and must not be removed.
func TestClusterRaftCutOff(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	ctx := testContext(t, 30*time.Second)
	cut := c.Leader()
	reported := func(want bool) func() bool {
		return func() bool {
			for i, n := range c.Nodes() {
				s, err := node.Remote{Socket: n.Socket()}.Status(ctx) // makes the node query its peers again
				if err != nil {
					t.Fatal(err)
				}
				voters := 0
				for _, m := range s.Members {
					if m.Role == "voter" {
						voters++
					}
				}
				if voters != 3 {
					t.Fatalf("%d voters are left:%v", voters, c)
				}
				if got := slices.ContainsFunc(s.Problems, func(p node.Problem) bool { return p.Code == "voter-cut-off" }); i != cut && got != want {
					return false
				}
			}
			return true
		}
	}
	c.CutRaft(cut, true)
	until(t, ctx, "the others say that raft does not reach it", reported(true))
	c.CutRaft(cut, false)
	until(t, ctx, "they no longer say it", reported(false))
}

// A stopped node's lock is released immediately. A killed node's is released when its lease expires or it restarts.
func TestClusterKill(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3, node.Config{TTL: 10 * time.Minute}) // longer than any timeout, so no lease expires
	ctx := testContext(t, 30*time.Second)
	lock := func(i int, name string) {
		t.Helper()
		if _, err := c.Node(i).Mutex(name).Lock(ctx); err != nil {
			t.Fatalf("%v\n%v", err, c)
		}
	}
	i := c.Leader()
	other := (i + 1) % 3
	lock(i, "x")
	c.Stop(i)
	lock(other, "x")
	if err := c.Restart(i).Ready(ctx); err != nil {
		t.Fatal(err)
	}

	i = c.Leader()
	other = (i + 1) % 3
	lock(i, "y")
	c.Kill(i)
	if c.Leader() == i {
		t.Error("the killed node leads")
	}
	short, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if _, err := c.Node(other).Mutex("y").Lock(short); err == nil {
		t.Error("the lock of a killed node was free before its lease ended")
	}
	c.Restart(i)
	lock(other, "y")
}

// A program under test may close its node itself: the others continue, and it can be started
// again.
func TestClusterClosedByProgram(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	ctx := testContext(t, 20*time.Second)
	first := c.Leader()
	if err := c.Node(first).Close(); err != nil {
		t.Error(err)
	}
	if n := len(c.Nodes()); n != 2 {
		t.Errorf("%d nodes run", n)
	}
	if c.Leader() == first {
		t.Error("the closed node leads")
	}
	if err := c.Restart(first).Ready(ctx); err != nil {
		t.Error(err)
	}
}

func put(t *testing.T, ctx context.Context, n *node.Node, k, v string) {
	t.Helper()
	for {
		_, err := n.Etcd().Put(ctx, k, v)
		if err == nil {
			return
		}
		if ctx.Err() != nil { // else the leader was lost meanwhile
			t.Fatalf("put at %s: %v", n.Status().Name, err)
		}
	}
}

func get(t *testing.T, ctx context.Context, n *node.Node, k string, opts ...clientv3.OpOption) string {
	t.Helper()
	r, err := n.Etcd().Get(ctx, k, opts...)
	if err != nil {
		t.Fatalf("get at %s: %v\n%+v", n.Status().Name, err, n.Status())
	}
	if len(r.Kvs) == 0 {
		return ""
	}
	return string(r.Kvs[0].Value)
}

// testContext returns a context with the timeout d, but at least three minutes, to allow for a busy machine.
func testContext(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), max(3*d, 3*time.Minute))
	t.Cleanup(cancel)
	return ctx
}

func until(t *testing.T, ctx context.Context, what string, ok func() bool) {
	t.Helper()
	for !ok() {
		select {
		case <-ctx.Done():
			t.Fatalf("timed out waiting until %s", what)
		case <-time.After(2 * time.Millisecond):
		}
	}
}

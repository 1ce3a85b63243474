package nodetest

import (
	"context"
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// A node must not keep a stopped member in memory. Otherwise a node that heals needs memory for two databases.
func TestClusterFreesAStoppedMember(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := Cluster(t, 3)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := c.Node(2).Settled(ctx); err != nil {
		t.Fatal(err)
	}
	m, _ := c.at(2).hook.Member()
	server := weak.Make(m.Server())
	if err := c.Node(2).Leave(ctx, node.LeaveOptions{Force: true}); err != nil {
		t.Fatal(err)
	}
	if err := c.Node(2).Join(ctx); err != nil {
		t.Fatal(err)
	}
	awaitStatus(t, ctx, c.Node(2), "it has a new member", func(node.Status) bool {
		next, _ := c.at(2).hook.Member()
		return next != nil && next.Server() != server.Value()
	})
	c.Isolate(2) // the memory must be free before the new member has caught up
	defer c.Heal(2)
	awaitStatus(t, ctx, c.Node(2), "its former member is freed", func(node.Status) bool {
		time.Sleep(200 * time.Millisecond) // a collection slows the other tests down
		runtime.GC()
		return server.Value() == nil
	})
}

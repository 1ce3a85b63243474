package node_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/internal/wiring"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// The first Load of a setting waits while the node is held back.
func TestJoiningNodeIsHeldBack(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c, ctx := nodetest.Cluster(t, 3, node.Config{Apps: []node.App{{Name: "shop"}}}), testContext(t, time.Minute)
	i := follower(c)
	c.Wipe(i)
	n := c.Restart(i)
	clients := map[string]*recipes.Client{"own": n.Recipes()}
	for name, socket := range map[string]string{"Dial": n.Socket(), "application": n.AppSocket("shop")} {
		clients[name] = must(node.Dial(ctx, socket))
		defer clients[name].Close(ctx)
	}
	seen := map[string]bool{}
	eventually(t, "each client sees that the node is joining", n, func() bool {
		isStarting := n.Status().Phase == node.Starting // Dial waits then, whatever the problems are
		for name, client := range clients {
			if !isStarting && wiring.Of(client).HeldBack(ctx) {
				seen[name] = true
			}
		}
		for _, p := range must(node.Remote{Socket: n.AppSocket("shop")}.Status(ctx)).Problems {
			if text := p.What + p.Why + p.Do; strings.Contains(text, "127.0.0.1") || strings.Contains(text, c.Config(i).Name) {
				t.Errorf("an application learns of the machines: %v", p)
			}
		}
		return len(seen) == len(clients)
	})
	for name, client := range clients {
		eventually(t, name+" no longer waits", n, func() bool { return !wiring.Of(client).HeldBack(ctx) })
	}
}

// A machine without data may stay without quorum for ever, so its programs do not wait for it.
func TestNodeWithoutQuorumIsNotHeldBack(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c, ctx := nodetest.Cluster(t, 3), testContext(t, time.Minute)
	c.Kill(0, 1)
	eventually(t, "the leader is gone", c.Node(2), func() bool { return !c.Node(2).Status().Quorum })
	c.Wipe(0)
	n := c.Restart(0)
	eventually(t, "it has found the cluster", n, func() bool {
		return slices.ContainsFunc(n.Status().Problems, func(p node.Problem) bool { return p.Code == "leader-missing" })
	})
	dialed := must(node.Dial(ctx, n.Socket()))
	defer dialed.Close(ctx)
	if wiring.Of(n.Recipes()).HeldBack(ctx) || wiring.Of(dialed).HeldBack(ctx) {
		t.Errorf("programs wait for a node with %v", n.Status().Problems)
	}
}

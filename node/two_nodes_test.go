package node_test

import (
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
)

// With Voters set to 1, two new nodes become a voter and a learner. Both can be replaced in turn.
func TestTwoMachinesWithOneVote(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 2, node.Config{Voters: 1})
	ctx := testContext(t, 2*time.Minute)
	findLearner := func() int {
		for i := range 2 {
			r := roles(c.Node(i))
			if len(r) == 2 && r[c.Config(i).Name] == "learner" && r[c.Config(1-i).Name] == "voter" {
				return i
			}
		}
		return -1
	}
	var i int
	eventually(t, "there is a voter and a learner", c.Node(0), func() bool { i = findLearner(); return i >= 0 })
	if _, err := c.Node(i).Etcd().Put(ctx, "k", "v"); err != nil {
		t.Fatal(err)
	}
	c.Wipe(i)
	n := c.Restart(i)
	if err := n.Settled(ctx); err != nil {
		t.Fatal(err)
	}
	if r, err := n.Etcd().Get(ctx, "k"); err != nil || len(r.Kvs) != 1 {
		t.Errorf("the new learner has %v, %v", r, err)
	}

	// The sole voter must leave before it is replaced.
	if err := c.Node(1 - i).Leave(ctx); err != nil {
		t.Fatal(err)
	}
	c.Wipe(1 - i)
	n = c.Restart(1 - i)
	if err := n.Settled(ctx); err != nil {
		t.Fatal(err)
	}
	if r, err := n.Etcd().Get(ctx, "k"); err != nil || len(r.Kvs) != 1 {
		t.Errorf("after both machines were replaced there is %v, %v", r, err)
	}
}

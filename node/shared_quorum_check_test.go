package node_test

import (
	"testing"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// A new client on a node's etcd client shares the node's quorum check before its first request. In a
// flood its own probe would wait behind the writes, and its calls would blame the majority.
func TestClientSharesNodeQuorumCheck(t *testing.T) {
	t.Parallel()
	n := nodetest.New(t)
	for m := range n.Recipes().WatchMajority(t.Context()) {
		if m.Err == nil {
			break
		}
	}
	c, err := recipes.New(n.Etcd())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close(t.Context())
	if m := c.Majority(); m.Proven.IsZero() {
		t.Errorf("the client has no proof: %v", m.Err)
	}
}

package node_test

import (
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// After a power cut, only one of three nodes is back. A socket client reads the last known settings and services from
// its disk, as an embedding program does. Falling back to defaults could be harmful.
func TestDialAfterPowerCut(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	long := node.Config{TTL: time.Minute} // a busy machine must not end the registration before the cut
	cluster := nodetest.Cluster(t, 3, long, long, long)
	n := cluster.Node(0)
	if _, err := setting.New(n.Recipes(), "limit", 100).Set(t.Context(), 7); err != nil {
		t.Fatal(err)
	}
	r, err := cluster.Node(1).Recipes().Register(t.Context(), recipes.Instance{Service: "web", Addr: "10.0.0.1:80"})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close(t.Context())
	known := func(c *recipes.Client) func() bool {
		limit := setting.New(c, "limit", 100)
		return func() bool {
			services, _ := c.Service("web").List()
			return limit.Load() == 7 && len(services) == 1
		}
	}
	eventually(t, "the first node has both", n, known(n.Recipes()))
	cluster.Kill(0, 1, 2)
	n = cluster.Restart(0)
	c, err := node.Dial(testContext(t, time.Minute), n.Socket())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close(t.Context())
	eventually(t, "a program on the socket has both", n, known(c))
	if n.Status().Quorum {
		t.Error("there was a quorum: this proves nothing")
	}
}

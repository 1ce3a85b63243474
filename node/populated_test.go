package node_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
)

// Healing, a restore and a take-over keep what the manual says. A wait for a long lease would outlast the contexts.
func TestPopulatedCluster(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3, node.Config{Apps: node.PopulatedApps})
	proxy := c.Node(c.Add(node.Config{Client: true}))
	check := node.Populate(t, c.Node(0), proxy.Recipes())

	i := (c.Leader() + 1) % 3
	n := corruptDatabase(t, c, i, func(db []byte) []byte { return bytes.ReplaceAll(db, []byte("value 17"), []byte("@alue 17")) })
	eventually(t, "the member has healed", n, func() bool {
		s := n.Status()
		return s.Healed != nil && s.ServedBy == "" && len(s.Problems) == 0 && roles(n)[s.Name] == "voter"
	})
	check("healing", n)

	ctx := testContext(t, 3*time.Minute)
	saved := must(n.SaveSnapshot(ctx))
	must(n.Etcd().Put(ctx, "populated/plain/0", "newer"))
	must(n.Restore(ctx, saved.Name))
	check("restore of a running cluster", n)

	lost := []int{(i + 1) % 3, (i + 2) % 3}
	c.Kill(lost...)
	c.Stop(i)
	c.Configure(i, func(cfg *node.Config) { cfg.StartAlone = true })
	n = c.Restart(i)
	eventually(t, "it may take over", n, func() bool { preview, _ := n.TakeOverAtOnce(ctx); return preview.Lost != nil })
	mustTakeOver(t, n, c.Config(lost[0]).Name, c.Config(lost[1]).Name)
	check("take-over", n)
}

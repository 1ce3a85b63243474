package node_test

import (
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
)

// A single node grows to three voters. The new nodes replicate its data, and the cluster keeps its identity.
func TestSingleNodeGrows(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx := testContext(t, 3*time.Minute)
	dir := t.TempDir()
	n, err := node.Start(ctx, node.Config{DataDir: filepath.Join(dir, "n1")})
	if err != nil {
		t.Fatal(err)
	}
	put(t, ctx, n)
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}

	c := nodetest.Cluster(t, 1, node.Config{DataDir: dir, StartAlone: true, Voters: 3})
	began := time.Now()
	c.Add()
	c.Add()
	last := c.Node(2)
	eventually(t, "all three vote", last, func() bool {
		r := roles(last)
		return len(r) == 3 && r["n1"] == "voter" && r["n2"] == "voter" && r["n3"] == "voter"
	})
	t.Log("three vote after", time.Since(began))
	c.Kill(0) // the original node
	if r, err := last.Etcd().Get(ctx, "k"); err != nil || len(r.Kvs) != 1 {
		t.Errorf("what it had written when it was alone: %v, %v", r, err)
	}
	if err := c.Restart(0).Ready(ctx); err != nil {
		t.Error(err)
	}
	c.Stop(0)
	if n, err := node.Start(ctx, node.Config{DataDir: c.Config(0).DataDir}); !errors.Is(err, node.ErrDataDir) {
		t.Errorf("started alone again: %v", err)
		if err == nil {
			n.Close()
		}
	}
}

// With StartAlone, a node without data bootstraps no cluster. Otherwise three machines with the same configuration
// would form three clusters.
func TestStartAloneWithoutData(t *testing.T) {
	t.Parallel()
	cfg := clusterConfigs(t, 1)[0]
	cfg.StartAlone = true
	n := start(t, cfg)
	awaitProblemText(t, n, "no-cluster", "remove start_alone")
}

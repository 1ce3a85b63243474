package node_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
)

// A script can replace the machines one by one, each as soon as the previous one has settled.
func TestSettledAllowsRollingReplacement(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	ctx := testContext(t, 3*time.Minute)
	for round := range 2 {
		for i := range 3 {
			c.Wipe(i)
			began := time.Now()
			n := c.Restart(i)
			if err := n.Settled(ctx); err != nil {
				t.Fatalf("round %d, machine %d: %v", round, i+1, err)
			}
			t.Log("settled after", time.Since(began))
			if r := roles(n); r[c.Config(i).Name] != "voter" {
				t.Fatalf("it has settled without its vote: %v", r)
			}
		}
	}
}

// A spare settles once all voters are up. Like the voters, it then stays settled whichever node fails. After a restart
// it must settle again, since its machine may be new.
func TestSettledSpare(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	ctx := testContext(t, 3*time.Minute)
	spare := c.Add()
	if err := c.Node(spare).Settled(ctx); err != nil {
		t.Fatal(err)
	}
	lost := (c.Leader() + 1) % 3
	c.Kill(lost)
	time.Sleep(time.Second) // gives the nodes time to become unsettled
	for i := range 4 {
		if i == lost {
			continue
		}
		if err := (node.Remote{Socket: c.Node(i).Socket()}).WaitSettled(ctx); err != nil {
			t.Fatalf("n%d, after n%d failed: %v", i+1, lost+1, err)
		}
	}
	again := c.Restart(spare)
	if err := again.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	soon, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	if err := again.Settled(soon); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, node.ErrNoQuorum) {
		t.Errorf("while a voter is missing the spare that was started again reports %v", err)
	}
	c.Restart(lost)
	if err := again.Settled(ctx); err != nil {
		t.Error(err)
	}
}

// Machines that come back after a power cut serve, though one of them does not return.
func TestSettledAfterAPowerCut(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	ctx := testContext(t, 2*time.Minute)
	c.Kill(0, 1, 2)
	a, b := c.Restart(0), c.Restart(1)
	for _, n := range []*node.Node{a, b} {
		if err := n.Settled(ctx); err != nil {
			t.Error(err)
		}
	}
}

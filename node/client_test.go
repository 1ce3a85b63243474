package node_test

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
)

// clientOf returns the configuration of a client of the cluster to which cfg belongs.
func clientOf(cfg node.Config) node.Config {
	return node.Config{Name: "job", Client: true, Cluster: cfg.Cluster, Join: cfg.Join, Secret: cfg.Secret, TTL: time.Minute}
}

// A client needs no disk and no port. It acquires locks like any node, survives the loss of a member, and never becomes
// a member, even if a slot is free.
func TestClient(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx := testContext(t, 3*time.Minute)
	cfgs := clusterConfigs(t, 3)
	job := start(t, clientOf(cfgs[0])) // before there is a cluster
	eventually(t, "it reports that no member is reachable", job, func() bool {
		ps := job.Status().Problems
		return len(ps) == 1 && ps[0].Code == "client-alone"
	})
	members := map[string]*node.Node{}
	for _, cfg := range cfgs {
		members[cfg.Name] = start(t, cfg)
	}
	held, err := job.Mutex("deploy").Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "it is healthy", job, func() bool {
		s := job.Status()
		return s.Health().Well && members[s.ServedBy] != nil && len(s.Members) == 4
	})
	for _, err := range []error{job.Leave(ctx), job.Join(ctx), job.GiveUpData(ctx)} {
		if !errors.Is(err, node.ErrMembers) || !strings.Contains(err.Error(), "is a client") {
			t.Errorf("got %v, want a refusal because it is a client", err)
		}
	}

	gone := members[job.Status().ServedBy]
	delete(members, gone.Status().Name)
	if err := gone.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := job.Mutex("other").Lock(ctx); err != nil || !held.Valid() {
		t.Fatalf("after its upstream stopped: %v; the first lock is valid: %v", err, held.Valid())
	}
	var other *node.Node
	for _, other = range members {
		if n := len(other.Status().Members); n != 3 {
			t.Errorf("a member knows %d nodes", n)
		}
	}
	if err := job.Close(); err != nil {
		t.Error(err)
	}
	short, cancel := context.WithTimeout(ctx, 45*time.Second) // less than the TTL
	defer cancel()
	if _, err := other.Mutex("deploy").Lock(short); err != nil {
		t.Errorf("the lock of a closed client is not free: %v", err)
	}
	if _, err := os.Stat(job.DataDir()); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("its directory is left: %v", err)
	}

	cfg := clientOf(cfgs[0])
	cfg.DataDir = gone.DataDir()
	if n, err := node.Start(ctx, cfg); err == nil {
		n.Close()
		t.Error("a client runs on the directory of a member")
	} else if !errors.Is(err, node.ErrDataDir) {
		t.Error(err)
	}
}

// A machine that was admitted by mistake leaves, and restarts as a client on the same directory.
func TestFormerMemberBecomesClient(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c, ctx := nodetest.Cluster(t, 2, node.Config{Voters: 1}), testContext(t, 3*time.Minute)
	i := follower(c)
	learner := c.Node(i)
	eventually(t, "the learner leaves", learner, func() bool { return learner.Leave(ctx) == nil })
	c.Stop(i)
	cfg := clientOf(c.Config(i))
	cfg.DataDir = c.Config(i).DataDir
	client := start(t, cfg)
	put(t, ctx, client)
	connections := 0
	observed, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	for e := range client.Events(observed) {
		if e.Type == "served" {
			connections++
		}
	}
	if connections != 1 {
		t.Errorf("it has connected %d times", connections)
	}
}

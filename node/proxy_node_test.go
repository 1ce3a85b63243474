package node_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// Three nodes vote, the fourth is a learner, and the other two are proxy nodes.
func TestProxyNodes(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := clusterWithProxies(t, 2)
	t.Run("serve", func(t *testing.T) { testProxyServes(t, c) })
	t.Run("socket", func(t *testing.T) { testProxySocket(t, c) })
	t.Run("give-back", func(t *testing.T) { testProxyReleasesLocks(t, c) })
	t.Run("outlive", func(t *testing.T) { testProxyFailover(t, c) })
	t.Run("settle", func(t *testing.T) { testProxySettles(t, c) })
	t.Run("watch", func(t *testing.T) { testProxyWatch(t, c) })
	t.Run("remove", func(t *testing.T) { testProxyRemovesMember(t, c) })
}

// clusterWithProxies returns three voters, a learner, and that many proxy nodes, whose numbers begin at 4.
func clusterWithProxies(t *testing.T, many int) *nodetest.Machines {
	t.Helper()
	long := node.Config{TTL: 2 * time.Minute} // a busy machine may take long to elect
	c := nodetest.Cluster(t, 3, long)
	ctx := testContext(t, 3*time.Minute)
	c.Node(c.Add(long))
	eventually(t, "the fourth node is a learner", c.Node(3), func() bool { return roles(c.Node(0))["n4"] == "learner" && c.Node(3).Status().Quorum })
	for range many {
		n := c.Node(c.Add(long))
		if err := n.Ready(ctx); err != nil {
			t.Fatal(err)
		}
		eventually(t, "it reports its upstream", n, func() bool { return n.Status().ServedBy != "" })
	}
	return c
}

// testProxyServes checks that a proxy node offers the full API, with the same configuration.
func testProxyServes(t *testing.T, c *nodetest.Machines) {
	ctx := testContext(t, 3*time.Minute)
	n, voter := c.Node(4), c.Node(0)
	eventually(t, "it is healthy", n, func() bool {
		s := n.Status()
		return s.Phase == node.Running && s.Quorum && s.Leader != "" && s.Etcd.MemberID == "" && len(s.Problems) == 0
	})
	held, err := n.Mutex("turnstile").Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	if _, err := voter.Mutex("turnstile").Lock(short); err == nil {
		t.Error("two hold one lock")
	}
	eventually(t, "its page shows the lock", n, func() bool {
		b, err := io.ReadAll(request(t, n, "GET", "/").Body)
		return err == nil && strings.Contains(string(b), "turnstile")
	})
	if err := held.Release(ctx); err != nil {
		t.Error(err)
	}
	if _, err := n.Register(ctx, recipes.Instance{Service: "web", Addr: "10.0.0.5:80"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "a voter finds its service", voter, func() bool {
		l, _ := voter.Service("web").List()
		return len(l) == 1
	})
	keys := n.Keys("/settings/")
	if _, err := voter.Etcd().Put(ctx, "/settings/a", "1"); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it follows a key", n, func() bool {
		v, _ := keys.Get("/settings/a")
		return string(v) == "1"
	})
}

// testProxySocket checks that etcd's own client and locks work on a proxy node's etcd.sock, although its upstream is
// not the leader.
func testProxySocket(t *testing.T, c *nodetest.Machines) {
	ctx := testContext(t, 3*time.Minute)
	for i := 4; i < 6; i++ {
		n := c.Node(i)
		deleted, err := n.Etcd().Delete(ctx, "k")
		if err != nil {
			t.Fatal(err)
		}
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{"unix://" + n.Status().Etcd.Socket}, DialTimeout: 30 * time.Second})
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		events := client.Watch(ctx, "k", clientv3.WithRev(deleted.Header.Revision+1)) // a lagging member's "now" is earlier
		for k := range 5 {
			if _, err := client.Put(ctx, "k", strconv.Itoa(k)); err != nil {
				t.Fatal(err)
			}
		}
		for k := 0; k < 5; {
			r := <-events
			if r.Err() != nil {
				t.Fatal(r.Err())
			}
			for _, e := range r.Events {
				if string(e.Kv.Value) != strconv.Itoa(k) {
					t.Fatalf("event %d is %s", k, e.Kv.Value)
				}
				k++
			}
		}
		s, err := concurrency.NewSession(client, concurrency.WithTTL(5))
		if err != nil {
			t.Fatal(err)
		}
		m := concurrency.NewMutex(s, "/lock")
		if err := m.Lock(ctx); err != nil {
			t.Fatal(err)
		}
		if err := m.Unlock(ctx); err != nil {
			t.Error(err)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
		if _, err := client.Get(ctx, "k"); err != nil {
			t.Error(err)
		}
		if r, err := client.MemberList(ctx); err != nil || len(r.Members) != 4 {
			t.Errorf("members: %v, %v", r, err)
		}
		if _, err := client.Txn(ctx).If(clientv3.Compare(clientv3.Value("k"), "=", "4")).Then(clientv3.OpDelete("k")).Commit(); err != nil {
			t.Error(err)
		}
	}
}

// testProxyReleasesLocks checks that locks are free immediately after Close, and after the restart of a killed node.
func testProxyReleasesLocks(t *testing.T, c *nodetest.Machines) {
	ctx := testContext(t, 3*time.Minute)
	locked := func(what string) {
		t.Helper()
		start := time.Now()
		h, err := c.Node(0).Mutex("m").Lock(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); took > time.Minute { // the TTL is two minutes
			t.Errorf("%s: the lock was free after %v", what, took)
		}
		h.Release(ctx)
	}
	if _, err := c.Node(4).Mutex("m").Lock(ctx); err != nil {
		t.Fatal(err)
	}
	c.Stop(4)
	locked("closed")
	if _, err := c.Restart(4).Mutex("m").Lock(ctx); err != nil {
		t.Fatal(err)
	}
	c.Kill(4)
	c.Restart(4)
	locked("killed")
}

// testProxySettles checks that a proxy node settles only once all voters run: it might be a voter with a new disk.
func testProxySettles(t *testing.T, c *nodetest.Machines) {
	ctx := testContext(t, 3*time.Minute)
	if err := c.Node(4).Settled(ctx); err != nil {
		t.Fatal(err)
	}
	lost := (c.Leader() + 1) % 3
	c.Kill(lost)
	again := c.Restart(5)
	soon, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if err := again.Settled(soon); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("while a voter is missing it reports %v", err)
	}
	c.Restart(lost)
	if err := again.Settled(ctx); err != nil {
		t.Error(err)
	}
}

// testProxyWatch checks that each event arrives once and in order, while members die and when the node gets a member.
func testProxyWatch(t *testing.T, c *nodetest.Machines) {
	ctx := testContext(t, 3*time.Minute)
	n := c.Node(4)
	deleted, err := n.Etcd().Delete(ctx, "k")
	if err != nil {
		t.Fatal(err)
	}
	watch, stop := context.WithCancel(ctx)
	defer stop()
	events := n.Etcd().Watch(watch, "k", clientv3.WithCreatedNotify(), clientv3.WithRev(deleted.Header.Revision+1))
	if r := <-events; !r.Created {
		t.Fatalf("the watch begins with %+v", r)
	}
	seen := make(chan error, 1)
	const maxWrites = 4000
	go func() {
		version := int64(0)
		for r := range events {
			if r.Err() != nil {
				seen <- r.Err()
				return
			}
			for _, e := range r.Events {
				version++
				if e.Kv.Version != version {
					seen <- fmt.Errorf("version %d came after %d", e.Kv.Version, version-1)
					return
				}
				if string(e.Kv.Value) == "end" {
					seen <- nil
					return
				}
			}
		}
		seen <- errors.New("the watch ended without a word")
	}()
	writes := 0
	write := func(v string) {
		writes++
		try, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		c.Nodes()[0].Etcd().Put(try, "k", v) // a lost write causes no event
	}
	busy := func(d time.Duration) {
		for end := time.Now().Add(d); time.Now().Before(end) && writes < maxWrites; {
			write("v")
		}
	}
	for i := 2; i >= 1; i-- {
		busy(300 * time.Millisecond)
		c.Kill(i)
		busy(2 * time.Second)
		c.Restart(i)
		if err := c.Node(i).Ready(ctx); err != nil {
			t.Fatal(err)
		}
	}
	c.Stop(5)
	c.Stop(3) // the learner leaves, and the proxy node replaces it
	if err := c.Node(0).Remove(ctx, "n4"); err != nil {
		t.Fatal(err)
	}
	for end := time.Now().Add(time.Minute); n.Status().Etcd.MemberID == "" && time.Now().Before(end); {
		busy(50 * time.Millisecond)
	}
	eventually(t, "its own member serves it", n, func() bool { return n.Status().ServedBy == "" && n.Status().Quorum })
	for range 3 {
		write("end")
	}
	select {
	case err := <-seen:
		if err != nil {
			t.Error(err)
		}
	case <-ctx.Done():
		t.Error("the last event never came")
	}
}

// testProxyFailover checks that a proxy node keeps its lock when its upstream is partitioned or dies.
func testProxyFailover(t *testing.T, c *nodetest.Machines) {
	ctx := testContext(t, 3*time.Minute)
	n := c.Node(4)
	held, err := n.Mutex("m").Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		by, i := "", -1
		eventually(t, "it reports its upstream", n, func() bool { by = n.Status().ServedBy; return by != "" })
		for k := range 4 {
			if c.Config(k).Name == by {
				i = k
			}
		}
		if i < 0 {
			t.Fatalf("%q serves it", by)
		}
		c.Isolate(i)
		try, cancel := context.WithTimeout(ctx, time.Minute)
		if _, err := n.Etcd().Get(try, "k"); err != nil {
			t.Errorf("while %s is partitioned: %v", by, err)
		}
		cancel()
		eventually(t, "another one serves it", n, func() bool { s := n.Status(); return s.ServedBy != "" && s.ServedBy != by })
		c.Heal(i)
		if err := c.Node(i).Ready(ctx); err != nil {
			t.Fatal(err)
		}
	}
	if !held.Valid() {
		t.Error("the lock was lost")
	}
	if err := held.Release(ctx); err != nil {
		t.Error(err)
	}
}

// testProxyRemovesMember checks that a proxy node can remove a lost member but not a running one, and sees the removal
// complete although another node takes the place. It must run after testProxyWatch, which makes n5 the learner.
func testProxyRemovesMember(t *testing.T, c *nodetest.Machines) {
	ctx := testContext(t, 3*time.Minute)
	n, next := c.Restart(3), c.Restart(5) // n4 was a member before, so n6 becomes the next one
	for _, x := range []*node.Node{n, next} {
		eventually(t, "it is served", x, func() bool { return x.Status().ServedBy != "" })
	}
	if err := n.Remove(ctx, "n1"); !errors.Is(err, node.ErrMembers) {
		t.Errorf("a voter that runs is to be removed: %v", err)
	}
	c.Stop(4)
	eventually(t, "it sees that n5 is down", n, func() bool {
		for _, m := range n.Status().Members {
			if m.Name == "n5" {
				return m.Gossip == "dead"
			}
		}
		return true
	})
	if err := n.Remove(ctx, "n5"); err != nil {
		t.Error(err)
	}
}

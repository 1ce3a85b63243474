package nodetest

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// awaitStatus waits until the status of n is as wanted.
func awaitStatus(t *testing.T, ctx context.Context, n *node.Node, what string, ok func(node.Status) bool) {
	t.Helper()
	for ; !ok(n.Status()); time.Sleep(20 * time.Millisecond) {
		if ctx.Err() != nil {
			t.Fatalf("timed out waiting until %s: %+v", what, n.Status())
		}
	}
}

func hasProblem(s node.Status, code string) bool {
	return slices.ContainsFunc(s.Problems, func(p node.Problem) bool { return p.Code == code })
}

// threeValues joins the first three one-byte values of a watch. If the watch fails earlier, its error follows them.
func threeValues(w clientv3.WatchChan) (seen string) {
	for r := range w {
		if r.Err() != nil {
			return seen + ", and then " + r.Err().Error()
		}
		for _, e := range r.Events {
			seen += string(e.Kv.Value)
		}
		if len(seen) >= 3 {
			break
		}
	}
	return seen
}

// A stalled member blocks neither in-process nor socket clients. Watches continue too, even if their last revision has
// been compacted.
func TestClusterServesLaggingMember(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := Cluster(t, 3, node.Config{TTL: time.Minute})
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	i := (c.Leader() + 1) % 3
	n, other := c.Node(i), c.Node((i+1)%3)
	socket, err := clientv3.New(clientv3.Config{Endpoints: []string{"unix://" + n.Status().Etcd.Socket}})
	must(socket, err)
	defer socket.Close()
	awaitStatus(t, ctx, n, "its own member serves it", func(s node.Status) bool { return s.Quorum && s.ServedBy == "" })
	watches := map[string]chan string{}
	for name, etcd := range map[string]*clientv3.Client{"in process": n.Etcd(), "on the socket": socket} {
		w := etcd.Watch(clientv3.WithRequireLeader(ctx), "k", clientv3.WithCreatedNotify())
		<-w
		values := make(chan string, 1)
		watches[name] = values
		go func() { values <- threeValues(w) }() // etcd's client drops an error that nobody reads at once
	}
	moved := n.Etcd().Watch(ctx, "k", clientv3.WithCreatedNotify()) // unlike a recipe's, this one is never reopened
	<-moved
	held, err := other.Mutex("m").Lock(ctx)
	must(held, err)
	got := make(chan error, 1)
	go func() {
		_, err := n.Mutex("m").Lock(ctx)
		got <- err
	}()
	// The member itself must have this revision: no watch can resume before it.
	m, _ := c.at(i).hook.Member()
	var rev int64
	for range 3 {
		r, err := m.Client().Put(ctx, "elsewhere", "")
		must(r, err)
		rev = r.Header.Revision
	}
	must(m.Client().Compact(ctx, rev, clientv3.WithCompactPhysical()))

	tx := m.Server().Backend().BatchTx()
	tx.Lock()
	apply := sync.OnceFunc(tx.Unlock)
	defer apply()
	must(other.Etcd().Put(ctx, "k", "1"))
	must(nil, held.Release(ctx))
	must(nil, <-got)
	if r := <-moved; len(r.Events) == 0 {
		t.Fatalf("a watch stays with the lagging member: %v", r.Err())
	}
	must(socket.Put(ctx, "k", "2"))
	awaitStatus(t, ctx, n, "it reports why others serve", func(s node.Status) bool { return s.Quorum && s.ServedBy != "" && hasProblem(s, "member-slow") })

	apply()
	awaitStatus(t, ctx, n, "it serves again", func(s node.Status) bool { return s.ServedBy == "" && !hasProblem(s, "member-slow") })
	must(n.Etcd().Put(ctx, "k", "3"))
	for name, values := range watches {
		if seen := <-values; seen != "123" {
			t.Errorf("the watch %s delivered %q", name, seen)
		}
	}
}

// A learner never campaigns, and a proxy node runs no raft. Both must still report a partition.
func TestClusterNonVotersReportPartition(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := Cluster(t, 1, node.Config{Voters: 1})
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	current := func(s node.Status) bool { return s.Quorum && s.Proven != nil && s.StaleSince == nil }
	learner := c.Node(c.Add(node.Config{Voters: 1}))
	awaitStatus(t, ctx, learner, "it is a learner", func(s node.Status) bool { return current(s) && s.Etcd.MemberID != "" && s.ServedBy == "" })
	proxyNode := c.Node(c.Add(node.Config{Voters: 1}))
	awaitStatus(t, ctx, proxyNode, "it is served", func(s node.Status) bool { return current(s) && s.ServedBy != "" })
	for _, n := range []*node.Node{learner, proxyNode} {
		keys := n.Keys("/app/")
		awaitStatus(t, ctx, n, "its cache is fresh", func(node.Status) bool { return keys.Fresh().Err == nil })
	}

	c.Isolate(0)
	for _, n := range []*node.Node{learner, proxyNode} {
		awaitStatus(t, ctx, n, "it reports that it is partitioned", func(s node.Status) bool {
			return n.Recipes().Majority().Err != nil && n.Keys("/app/").Fresh().Err != nil && !s.Quorum &&
				s.StaleSince != nil && len(s.Problems) > 0 && !hasProblem(s, "rpc-blocked")
		})
	}
	m, _ := c.at(1).hook.Member()
	awaitStatus(t, ctx, learner, "it forgets the unreachable leader", func(s node.Status) bool { return m.Status().Leader == 0 && hasProblem(s, "no-quorum") })
	c.Heal(0)
	for _, n := range []*node.Node{learner, proxyNode} {
		awaitStatus(t, ctx, n, "it is current again", func(s node.Status) bool { return current(s) && n.Keys("/app/").Fresh().Err == nil })
	}
}

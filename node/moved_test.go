package node_test

import (
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
)

// After a power cut, all machines have new addresses. Writes resume automatically, and the member list is updated.
func TestMovedSite(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	ctx := testContext(t, time.Minute)
	put(t, ctx, c.Node(0))
	urls := func() (l []string) {
		r, err := c.Node(0).Etcd().MemberList(ctx)
		if err != nil {
			return nil
		}
		for _, m := range r.Members {
			l = append(l, m.PeerURLs...)
		}
		return l
	}
	for _, p := range c.Node(0).Status().Problems {
		if p.Code == "no-redirect" {
			t.Error(p)
		}
	}
	before := urls()
	c.Readdress(0, 1, 2)
	for i := range 3 {
		c.Restart(i)
	}
	began := time.Now()
	n := c.Node(0)
	if r, err := n.Etcd().Get(ctx, "k"); err != nil || len(r.Kvs) != 1 {
		t.Fatalf("what was written before: %v, %v\n%v", r, err, c)
	}
	put(t, ctx, n)
	t.Log("writes after", time.Since(began))
	eventually(t, "the list has the new addresses", n, func() bool {
		now := urls()
		return len(now) == 3 && !slices.ContainsFunc(now, func(u string) bool { return slices.Contains(before, u) })
	})
	// A node that joins later learns the leader's new address.
	c.Wipe(2)
	if err := c.Restart(2).Ready(ctx); err != nil {
		t.Errorf("a new machine after the move: %v\n%v", err, c)
	}
}

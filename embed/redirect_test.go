package embed_test

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/embed"
)

// Leases work after all members have changed address, although the member list still has the old, unreachable ones.
func TestLeaseAfterMove(t *testing.T) {
	t.Parallel()
	var configs []embed.Config
	ms := startCluster(t, 3, func(c *embed.Config) { configs = append(configs, *c) })
	for _, m := range ms {
		stop(t, m)
	}
	for i := range configs {
		listenWithoutResponding(t, configs[i].PeerURL)
		configs[i].PeerURL = freeURL(t)
		ms[i] = start(t, configs[i])
	}
	for i, m := range ms {
		for j, other := range ms {
			if i == j {
				continue
			}
			if err := m.Redirect(other.Status().ID, configs[j].PeerURL); err != nil {
				t.Fatal(err)
			}
		}
	}
	follower := without(ms, leader(t, ms))[0]
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	l, err := follower.Client().Grant(ctx, 60)
	if err != nil {
		t.Fatal(err)
	}
	soon, cancel := context.WithTimeout(ctx, 3*time.Second) // etcd itself tries the old address for longer
	defer cancel()
	if _, err := follower.Client().KeepAliveOnce(soon, l.ID); err != nil {
		t.Errorf("renew a lease: %v", err)
	}
	if x, err := follower.Client().TimeToLive(soon, l.ID); err != nil || x.TTL < 50 {
		t.Errorf("TimeToLive: %+v, %v", x, err)
	}
}

// A member that moved and came back is reached again at the address that the list has.
func TestLeaseAfterReturn(t *testing.T) {
	t.Parallel()
	urls := map[string]string{}
	ms := startCluster(t, 3, func(c *embed.Config) { urls[c.Name] = c.PeerURL })
	lead := leader(t, ms)
	follower := without(ms, lead)[0]
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	l, err := follower.Client().Grant(ctx, 60)
	if err != nil {
		t.Fatal(err)
	}
	listed := ""
	for _, x := range follower.Members() {
		if x.ID == lead.Status().ID {
			listed = urls[x.Name]
		}
	}
	between := freeURL(t)
	listenWithoutResponding(t, between)
	for _, url := range []string{between, listed} {
		if err := follower.Redirect(lead.Status().ID, url); err != nil {
			t.Fatal(err)
		}
	}
	soon, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	if _, err := follower.Client().KeepAliveOnce(soon, l.ID); err != nil {
		t.Errorf("renew a lease: %v", err)
	}
}

// listenWithoutResponding listens at url and never responds.
func listenWithoutResponding(t *testing.T, url string) {
	t.Helper()
	l, err := net.Listen("tcp", strings.TrimPrefix(url, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
}

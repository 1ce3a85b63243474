package bootstrap

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/problem"
)

// A SearchingClient is a [Client] that also tries the machines which a [Search] finds. It does lookups only while it
// knows no leader. It never waits for DNS, because the members that it already knows may still be running.
type SearchingClient struct {
	*Client
	search Search
	port   int
	wg     sync.WaitGroup

	mu      sync.Mutex
	sources []*source
}

// StartSearchingClient is like [StartClient], but also tries the machines that s finds, in addition to cfg.Seeds. port
// is the gossip port for entries without one. rpc maps gossip addresses to cluster RPC addresses.
func StartSearchingClient(cfg ClientConfig, s Search, port int, rpc func([]netip.AddrPort) []netip.AddrPort) *SearchingClient {
	c := &SearchingClient{search: s, port: port, sources: s.sources()}
	listed := cfg.Seeds
	cfg.Seeds = func(ctx context.Context) []netip.AddrPort {
		return slices.Concat(listed(ctx), rpc(c.startLookups(ctx)))
	}
	c.mu.Lock() // no lookup may begin before c.Client is set
	defer c.mu.Unlock()
	c.Client = StartClient(cfg)
	return c
}

// startLookups starts the lookups that are due, and returns the addresses that the previous lookups found.
func (c *SearchingClient) startLookups(ctx context.Context) (at []netip.AddrPort) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now, hasLeader := time.Now(), c.Client.Status().Guest
	for _, s := range c.sources {
		at = append(at, s.addrs...)
		if hasLeader || s.missingSince.IsZero() { // the leader was lost just now
			s.missingSince, s.next = now, now
		}
		if s.busy || s.next.After(now) {
			continue
		}
		s.busy = true
		c.wg.Go(func() {
			f := c.search.lookup(ctx, s.name, c.port, true) // a client advertises no address, so loopback does no harm
			c.mu.Lock()
			defer c.mu.Unlock()
			if s.store(f) {
				c.Hurry()
			}
		})
	}
	return at
}

// Status returns the newest status. While no member serves this node, it adds a problem for each lookup that fails.
func (c *SearchingClient) Status() DriverStatus {
	status := c.Client.Status()
	if status.Guest {
		return status
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	var ps []problem.Problem
	for _, s := range c.sources {
		if p, ok := s.problem(); ok {
			ps = append(ps, p)
		}
	}
	status.Problems = append(ps, status.Problems...)
	return status
}

// Close stops the requests and lookups, and waits for them to end.
func (c *SearchingClient) Close() {
	c.Client.Close()
	c.wg.Wait()
}

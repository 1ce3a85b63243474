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
// knows no leader. It waits only briefly for DNS, because the members that it already knows may still be running.
type SearchingClient struct {
	*Client
	search Search
	port   int
	wg     sync.WaitGroup

	firstLookupsDone func() // lets the first round begin

	mu      sync.Mutex
	sources []*source
}

// StartSearchingClient is like [StartClient], but also tries the machines that s finds, in addition to cfg.Seeds. port
// is the gossip port for entries without one. rpc maps gossip addresses to cluster Server addresses.
func StartSearchingClient(cfg ClientConfig, s Search, port int, toRPC func([]netip.AddrPort) []netip.AddrPort) *SearchingClient {
	// A round with only some of the machines may miss the leader, and then waits for its unreachable advertised address.
	// A client that has stored members asks those first, so that it stays with them if a name now leads to another cluster.
	firstLookups, done := context.WithTimeout(context.Background(), clientGrace)
	c := &SearchingClient{search: s, port: port, sources: s.sources(), firstLookupsDone: done}
	listed := cfg.Seeds
	cfg.Seeds = func(ctx context.Context) []netip.AddrPort {
		c.startLookups(ctx)
		if len(c.sources) > 0 && len(cfg.State.Peers) == 0 {
			<-firstLookups.Done()
		}
		return slices.Concat(listed(ctx), toRPC(c.foundAddrs()))
	}
	c.mu.Lock() // no lookup may begin before c.Client is set
	defer c.mu.Unlock()
	c.Client = StartClient(cfg)
	return c
}

// startLookups starts the lookups that are due.
func (c *SearchingClient) startLookups(ctx context.Context) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now, hasLeader := time.Now(), c.Client.Status().MayProxy
	for _, s := range c.sources {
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
				c.PollNow()
			}
			if !c.isLookingUp() {
				c.firstLookupsDone()
			}
		})
	}
}

// isLookingUp reports whether the first lookup of some entry has not finished. The caller holds mu.
func (c *SearchingClient) isLookingUp() bool {
	return slices.ContainsFunc(c.sources, func(s *source) bool { return !s.lookedUp })
}

// foundAddrs returns the gossip addresses of the last lookups.
func (c *SearchingClient) foundAddrs() (addrs []netip.AddrPort) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.sources {
		addrs = append(addrs, s.addrs...)
	}
	return addrs
}

// Status returns the newest status. While no member serves this node, it adds a problem for each lookup that fails.
func (c *SearchingClient) Status() DriverStatus {
	status := c.Client.Status()
	if status.MayProxy {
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
	hasAddrs := slices.ContainsFunc(c.sources, func(s *source) bool { return len(s.addrs) > 0 })
	for _, p := range status.Problems {
		if p.Why == nothingResolves && (hasAddrs || c.isLookingUp()) { // the last round began before these lookups finished
			p.Why = "the first lookups or requests have not finished"
		}
		ps = append(ps, p)
	}
	status.Problems = ps
	return status
}

// Close stops the requests and lookups, and waits for them to end.
func (c *SearchingClient) Close() {
	c.firstLookupsDone()
	c.Client.Close()
	c.wg.Wait()
}

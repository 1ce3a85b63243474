package bootstrap

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/problem"
)

// A Client does lookups only while it knows no leader. It waits only briefly for DNS, because the members that it
// already knows may still be running.

// findSeeds returns the cluster RPC addresses of the machines of the join list.
//
// A round with only some of the machines may miss the leader, and then waits for its unreachable advertised address.
// A client that has stored members asks those first, so that it stays with them if a name now leads to another cluster.
func (c *Client) findSeeds(ctx context.Context) []netip.AddrPort {
	c.startLookups(ctx)
	if len(c.sources) > 0 && len(c.cfg.State.Peers) == 0 {
		<-c.firstLookups.Done()
	}
	return c.cfg.RPCAddrs(slices.Concat(c.cfg.Seeds, c.foundAddrs()))
}

// startLookups starts the lookups that are due.
func (c *Client) startLookups(ctx context.Context) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now, hasLeader := time.Now(), c.status.MayProxy
	for _, s := range c.sources {
		if hasLeader || s.missingSince.IsZero() { // the leader was lost just now
			s.missingSince, s.next = now, now
		}
		if s.busy || s.next.After(now) {
			continue
		}
		s.busy = true
		c.wg.Go(func() {
			f := c.cfg.Search.lookup(ctx, s.name, c.cfg.GossipPort, true) // a client advertises no address, so loopback does no harm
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
func (c *Client) isLookingUp() bool {
	return slices.ContainsFunc(c.sources, func(s *source) bool { return !s.lookedUp })
}

// foundAddrs returns the gossip addresses of the last lookups.
func (c *Client) foundAddrs() (addrs []netip.AddrPort) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.sources {
		addrs = append(addrs, s.addrs...)
	}
	return addrs
}

// Status returns the newest status. While no member serves this node, it adds a problem for each lookup that fails.
func (c *Client) Status() DriverStatus {
	c.mu.Lock()
	defer c.mu.Unlock()
	status := c.status
	if status.MayProxy {
		return status
	}
	var ps []problem.Problem
	for _, s := range c.sources {
		if p, ok := s.problem(); ok {
			ps = append(ps, p)
		}
	}
	hasAddrs := slices.ContainsFunc(c.sources, func(s *source) bool { return len(s.addrs) > 0 })
	for _, p := range status.Problems {
		if p.Code == "client-alone" && c.hadNoAddrs && (hasAddrs || c.isLookingUp()) { // the last round began before these lookups finished
			p.Why = "the first lookups or requests have not finished"
		}
		ps = append(ps, p)
	}
	status.Problems = ps
	return status
}

package nameserver

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

const (
	hostCacheTTL    = 5 * time.Second // how long the result of a lookup is cached
	hostFallbackTTL = time.Minute     // how long that result is the fallback for later lookups that are slow, or fail
	hostTimeout     = 5 * time.Second
	hostMaxWait     = time.Second            // how long a query for addresses waits for lookups
	targetMaxWait   = 200 * time.Millisecond // the same, for a query for SRV records
	maxHosts        = 4096                   // how many host names may be cached or being looked up
	maxLookups      = 64                     // concurrent lookups; further ones wait
)

// hostCache resolves the host names with which instances are registered. Answering with a CNAME would
// not work: a CNAME names only one instance, and the resolvers in most programs do not follow a
// CNAME themselves.
//
// The host names come from the cluster, never from a DNS query. At most one lookup runs for each
// name. So if resolving a name leads back to this server, the lookup times out instead of looping.
type hostCache struct {
	ctx      context.Context
	resolver *net.Resolver
	running  *sync.WaitGroup
	lookups  chan struct{} // semaphore for lookups

	mu      sync.Mutex
	entries map[string]*hostLookup
	swept   time.Time // when outdated lookups were last removed
}

// A hostLookup is the lookup of one host name. The result fields are valid once the channel done is
// closed.
type hostLookup struct {
	done       chan struct{}
	ips        []netip.Addr
	failed     bool // the resolver did not say whether the name exists
	finishedAt time.Time

	fallback   []netip.Addr // the last result before this lookup; never changes
	fallbackAt time.Time
}

func newHostCache(ctx context.Context, r *net.Resolver, running *sync.WaitGroup) *hostCache {
	return &hostCache{ctx: ctx, resolver: r, running: running, lookups: make(chan struct{}, maxLookups), entries: map[string]*hostLookup{}}
}

func (h *hostLookup) isDone() bool { return wait.Closed(h.done) }

func (h *hostLookup) isExpired() bool { return h.isDone() && time.Since(h.finishedAt) > hostCacheTTL }

// addresses returns the IP addresses of the endpoints' host names. complete is false if a lookup has failed, or has not
// finished within maxWait.
func (c *hostCache) addresses(ctx context.Context, es []endpoint, maxWait time.Duration) (named map[string][]netip.Addr, complete bool) {
	lookups := map[string]*hostLookup{}
	for _, e := range es {
		if e.host != "" {
			lookups[e.host] = c.lookup(e.host)
		}
	}
	if len(lookups) == 0 {
		return nil, true
	}
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	named, complete = make(map[string][]netip.Addr, len(lookups)), true
	for name, h := range lookups {
		if h == nil {
			complete = false
			continue
		}
		select {
		case <-h.done:
		case <-ctx.Done():
		}
		switch {
		case h.isDone() && !h.failed:
			named[name] = h.ips
		case time.Since(h.fallbackAt) < hostFallbackTTL:
			named[name] = h.fallback
		default:
			complete = false
		}
	}
	return named, complete
}

// lookup returns a running or recent lookup of the name, or starts a new one. It returns nil if the
// cache is full.
func (c *hostCache) lookup(name string) *hostLookup {
	c.mu.Lock()
	defer c.mu.Unlock()
	prev := c.entries[name]
	if prev != nil && !prev.isExpired() {
		return prev
	}
	if prev == nil && len(c.entries) >= maxHosts {
		if time.Since(c.swept) > time.Second {
			c.swept = time.Now()
			maps.DeleteFunc(c.entries, func(_ string, h *hostLookup) bool { return h.isExpired() })
		}
		if len(c.entries) >= maxHosts {
			return nil
		}
	}
	h := &hostLookup{done: make(chan struct{})}
	if prev != nil && prev.failed {
		h.fallback, h.fallbackAt = prev.fallback, prev.fallbackAt
	} else if prev != nil {
		h.fallback, h.fallbackAt = prev.ips, prev.finishedAt
	}
	c.entries[name] = h
	c.running.Go(func() {
		defer close(h.done)
		ctx, cancel := context.WithTimeout(c.ctx, hostTimeout)
		defer cancel()
		select {
		case c.lookups <- struct{}{}:
			defer func() { <-c.lookups }()
		case <-ctx.Done():
			h.failed = true
			h.finishedAt = time.Now()
			return
		}
		ips, err := c.resolver.LookupNetIP(ctx, "ip", name)
		for _, ip := range ips {
			h.ips = append(h.ips, ip.Unmap())
		}
		var e *net.DNSError
		h.failed = err != nil && !(errors.As(err, &e) && e.IsNotFound)
		h.finishedAt = time.Now()
	})
	return h
}

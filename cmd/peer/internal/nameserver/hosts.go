package nameserver

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"sync"
	"time"
)

const (
	hostLasts     = 5 * time.Second // how long the result of a lookup is cached
	hostFallback  = time.Minute     // how long that result is the fallback for later lookups that are slow, or fail
	hostTimeout   = 5 * time.Second
	hostMaxWait   = time.Second            // how long a query for addresses waits for lookups
	targetMaxWait = 200 * time.Millisecond // the same, for a query for SRV records
	mostHosts     = 4096                   // how many host names may be cached or being looked up
	mostLookups   = 64                     // how many lookups may ask the resolver at once; more wait
)

// hosts resolves the host names with which instances are registered. Answering with a CNAME would
// not work: a CNAME names only one instance, and the resolvers in most programs do not follow a
// CNAME themselves.
//
// The host names come from the cluster, never from a DNS query. At most one lookup runs for each
// name. So if resolving a name leads back to this server, the lookup times out instead of looping.
type hosts struct {
	ctx      context.Context
	resolver *net.Resolver
	running  *sync.WaitGroup
	asking   chan struct{} // holds one value for each lookup that asks the resolver

	mu    sync.Mutex
	known map[string]*host
	swept time.Time // when outdated lookups were last removed
}

// A host is the lookup of one host name. The result fields are valid once the channel done is
// closed.
type host struct {
	done   chan struct{}
	ips    []netip.Addr
	failed bool // the resolver did not say whether the name exists
	ended  time.Time

	fallback   []netip.Addr // the last result before this lookup; never changes
	fallbackAt time.Time
}

func newHosts(ctx context.Context, r *net.Resolver, running *sync.WaitGroup) *hosts {
	return &hosts{ctx: ctx, resolver: r, running: running, asking: make(chan struct{}, mostLookups), known: map[string]*host{}}
}

func (h *host) isDone() bool {
	select {
	case <-h.done:
		return true
	default:
		return false
	}
}

func (h *host) outdated() bool { return h.isDone() && time.Since(h.ended) > hostLasts }

// addresses returns the IP addresses of the endpoints' host names. The result whole is false if a lookup has failed, or
// has not ended within maxWait.
func (hs *hosts) addresses(ctx context.Context, es []endpoint, maxWait time.Duration) (named map[string][]netip.Addr, whole bool) {
	lookups := map[string]*host{}
	for _, e := range es {
		if e.host != "" {
			lookups[e.host] = hs.lookUp(e.host)
		}
	}
	if len(lookups) == 0 {
		return nil, true
	}
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	named, whole = make(map[string][]netip.Addr, len(lookups)), true
	for name, h := range lookups {
		if h == nil {
			whole = false
			continue
		}
		select {
		case <-h.done:
		case <-ctx.Done():
		}
		switch {
		case h.isDone() && !h.failed:
			named[name] = h.ips
		case time.Since(h.fallbackAt) < hostFallback:
			named[name] = h.fallback
		default:
			whole = false
		}
	}
	return named, whole
}

// lookUp returns a running or recent lookup of the name, or starts a new one. It returns nil if the
// cache is full.
func (hs *hosts) lookUp(name string) *host {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	was := hs.known[name]
	if was != nil && !was.outdated() {
		return was
	}
	if was == nil && len(hs.known) >= mostHosts {
		if time.Since(hs.swept) > time.Second {
			hs.swept = time.Now()
			maps.DeleteFunc(hs.known, func(_ string, h *host) bool { return h.outdated() })
		}
		if len(hs.known) >= mostHosts {
			return nil
		}
	}
	h := &host{done: make(chan struct{})}
	if was != nil && was.failed {
		h.fallback, h.fallbackAt = was.fallback, was.fallbackAt
	} else if was != nil {
		h.fallback, h.fallbackAt = was.ips, was.ended
	}
	hs.known[name] = h
	hs.running.Go(func() {
		defer close(h.done)
		ctx, cancel := context.WithTimeout(hs.ctx, hostTimeout)
		defer cancel()
		select {
		case hs.asking <- struct{}{}:
			defer func() { <-hs.asking }()
		case <-ctx.Done():
			h.failed, h.ended = true, time.Now()
			return
		}
		ips, err := hs.resolver.LookupNetIP(ctx, "ip", name)
		for _, ip := range ips {
			h.ips = append(h.ips, ip.Unmap())
		}
		var e *net.DNSError
		h.failed, h.ended = err != nil && !(errors.As(err, &e) && e.IsNotFound), time.Now()
	})
	return h
}

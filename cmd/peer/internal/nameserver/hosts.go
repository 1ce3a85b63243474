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
	hostLasts    = 5 * time.Second // how long the result of a lookup is cached
	hostTimeout  = 5 * time.Second
	hostPatience = time.Second // how long a query waits for lookups
	mostHosts    = 1024        // how many host names may be cached or being looked up
	hostsAnswer  = 64          // how many host names one answer may use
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

	mu    sync.Mutex
	known map[string]*host
}

// A host is the lookup of one host name. The result fields are valid once the channel done is
// closed.
type host struct {
	done   chan struct{}
	ips    []netip.Addr
	failed bool // the resolver did not say whether the name exists
	ended  time.Time
}

func newHosts(ctx context.Context, r *net.Resolver, running *sync.WaitGroup) *hosts {
	return &hosts{ctx: ctx, resolver: r, running: running, known: map[string]*host{}}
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

// addresses returns the IP addresses of the endpoints, in their order. The result whole is false if
// a lookup has failed or is still running.
func (hs *hosts) addresses(ctx context.Context, es []endpoint) (ips []netip.Addr, whole bool) {
	lookups := map[string]*host{}
	for _, e := range es {
		if e.host != "" && len(lookups) < hostsAnswer {
			lookups[e.host] = hs.lookUp(e.host)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, hostPatience)
	defer cancel()
	whole = true
	for _, e := range es {
		if e.host == "" {
			ips = append(ips, e.ip)
			continue
		}
		h := lookups[e.host]
		if h != nil {
			select {
			case <-h.done:
			case <-ctx.Done():
			}
		}
		if h == nil || !h.isDone() || h.failed {
			whole = false
			continue
		}
		ips = append(ips, h.ips...)
	}
	return ips, whole
}

// lookUp returns a running or recent lookup of the name, or starts a new one. It returns nil if the
// cache is full.
func (hs *hosts) lookUp(name string) *host {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	if h := hs.known[name]; h != nil && !h.outdated() {
		return h
	}
	if len(hs.known) >= mostHosts {
		if maps.DeleteFunc(hs.known, func(_ string, h *host) bool { return h.outdated() }); len(hs.known) >= mostHosts {
			return nil
		}
	}
	h := &host{done: make(chan struct{})}
	hs.known[name] = h
	hs.running.Go(func() {
		defer close(h.done)
		ctx, cancel := context.WithTimeout(hs.ctx, hostTimeout)
		defer cancel()
		ips, err := hs.resolver.LookupNetIP(ctx, "ip", name)
		for _, ip := range ips {
			h.ips = append(h.ips, ip.Unmap())
		}
		var e *net.DNSError
		h.failed, h.ended = err != nil && !(errors.As(err, &e) && e.IsNotFound), time.Now()
	})
	return h
}

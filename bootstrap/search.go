package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
)

const (
	dnsTimeout      = 2 * time.Second // the longest that a start or a decision waits for DNS
	discoverTimeout = 30 * time.Second
	maxLookupAddrs  = 64 // maximum number of addresses kept from one name, or from one call of Discover

	// resolveTimeout bounds only a resolver that hangs; the system's has its own timeouts. It tries the search
	// domains one after the other, and each costs 5 s for each server that is down. A shorter limit would
	// end every lookup before it reaches the right domain.
	resolveTimeout = 90 * time.Second
)

// A Search holds the entries of a join list that are not addresses, and resolves them. The zero value is empty.
type Search struct {
	Names, Pools []Name // from [ParseJoin]

	// Discover returns names or addresses of machines. The results are used even if it also returns an
	// error. Discover may be nil.
	Discover func(ctx context.Context) ([]string, error)

	// Discovered, if not nil, receives the gossip addresses that each call of Discover has led to. It must not block.
	Discovered func([]netip.AddrPort)

	// Resolve looks up a host name. If it is nil, the system's resolver is used.
	Resolve func(ctx context.Context, host string) ([]netip.Addr, error)
}

// resolved is the result of one lookup.
type resolved struct {
	addrs    []netip.AddrPort // gossip addresses, IPv4 first
	loopback netip.Addr       // a loopback address that was dropped
	err      error
}

// add keeps the addresses that may belong to other machines. Debian resolves a machine's own name to 127.0.1.1. So add
// keeps loopback addresses only if local is set, which means that this node itself is on loopback.
func (r *resolved) add(local bool, addrs ...netip.AddrPort) {
	for _, a := range addrs {
		switch {
		case a.Addr().IsLoopback() && !local:
			r.loopback = a.Addr()
		case rules.Reachable(a):
			r.addrs = append(r.addrs, a)
		}
	}
	slices.SortFunc(r.addrs, netip.AddrPort.Compare)
	r.addrs = slices.Compact(r.addrs)
	r.addrs = r.addrs[:min(len(r.addrs), maxLookupAddrs)]
}

// lookup asks DNS for the name, or calls Discover for the zero Name.
func (s Search) lookup(ctx context.Context, n Name, port int, local bool) resolved {
	if n == (Name{}) {
		return s.discover(ctx, port, local)
	}
	return s.resolve(ctx, n, local)
}

// Lookup resolves one name to gossip addresses, IPv4 first. It omits those that other machines cannot use, such as
// Debian's 127.0.1.1. An error comes from the resolver.
func (s Search) Lookup(ctx context.Context, n Name) ([]netip.AddrPort, error) {
	f := s.resolve(ctx, n, false)
	return f.addrs, f.err
}

// resolve asks DNS for one name.
func (s Search) resolve(ctx context.Context, n Name, local bool) resolved {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	resolver := s.Resolve
	if resolver == nil {
		resolver = func(ctx context.Context, host string) ([]netip.Addr, error) {
			return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
		}
	}
	addrs, err := resolver(ctx, n.queryName())
	f := resolved{err: err}
	for _, a := range addrs {
		f.add(local, netip.AddrPortFrom(a.Unmap(), n.Port))
	}
	return f
}

// discover calls Discover, and asks DNS for the names that it returns. port is the default for entries without a port.
func (s Search) discover(ctx context.Context, port int, local bool) resolved {
	call, cancel := context.WithTimeout(ctx, discoverTimeout)
	entries, err := s.Discover(call)
	cancel()
	f := resolved{err: err}
	var l JoinList
	for _, e := range entries[:min(len(entries), maxLookupAddrs)] {
		if err := l.add(strings.TrimSpace(e), port); err != nil && f.err == nil {
			f.err = err
		}
	}
	f.add(local, l.Addrs...)
	each := make([]resolved, len(l.Names))
	var wg sync.WaitGroup
	for i, n := range l.Names {
		wg.Go(func() { each[i] = s.resolve(ctx, n, local) })
	}
	wg.Wait()
	for i, e := range each {
		f.add(local, e.addrs...)
		if e.loopback.IsValid() {
			f.loopback = e.loopback
		}
		if f.err == nil && e.err != nil {
			f.err = fmt.Errorf("%s: %s", l.Names[i].Host, causeOfLookup(e.err))
		}
	}
	if s.Discovered != nil {
		s.Discovered(slices.Clone(f.addrs))
	}
	return f
}

// firstFound returns the addresses of the first other machine that is found within dnsTimeout. It looks up the last
// host name only if the other lookups find nothing soon: see ownLookupDelay.
func (s Search) firstFound(ctx context.Context, ownName string, port int) []netip.AddrPort {
	ctx, cancel := context.WithTimeout(ctx, dnsTimeout)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	results := make(chan resolved, len(s.Names)+len(s.Pools)+1)
	open := 0
	lookup := func(after time.Duration, f func() resolved) {
		open++
		wg.Go(func() {
			select {
			case <-time.After(after):
				results <- f()
			case <-ctx.Done():
			}
		})
	}
	for i, n := range slices.Concat(s.Names, s.Pools) {
		after := time.Duration(0)
		if i == len(s.Names)-1 {
			after = dnsTimeout * 3 / 4
		}
		if n.String() != ownName {
			lookup(after, func() resolved { return s.resolve(ctx, n, false) })
		}
	}
	if s.Discover != nil {
		lookup(0, func() resolved { return s.discover(ctx, port, false) })
	}
	for range open {
		select {
		case f := <-results:
			if len(f.addrs) > 0 {
				return f.addrs
			}
		case <-ctx.Done():
			return nil
		}
	}
	return nil
}

// causeOfLookup returns the text of a lookup's error, without the name that was looked up.
func causeOfLookup(err error) string {
	if e, ok := errors.AsType[*net.DNSError](err); ok && e.Err != "" {
		return e.Err
	}
	return rules.Tidy(err.Error(), 400)
}

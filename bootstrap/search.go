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
	dnsWait      = 2 * time.Second // the longest that a start or a decision waits for DNS
	discoverWait = 30 * time.Second
	foundMax     = 64 // the most addresses kept from one name, or from one call of Discover

	// resolveWait bounds only a resolver that hangs; the system's has its own timeouts. It tries the search
	// domains one after the other, and each costs 5 s for each server that is down. A shorter limit would
	// end every lookup before it reaches the right domain.
	resolveWait = 90 * time.Second
)

// A Search holds the entries of a join list that are not addresses, and resolves them. The zero
// value is empty.
type Search struct {
	Names, Pools []Name // from [ParseJoin]

	// Discover returns names or addresses of machines. The results are used even if it also returns an
	// error. Discover may be nil.
	Discover func(ctx context.Context) ([]string, error)

	// Resolve looks up a host name. If it is nil, the system's resolver is used.
	Resolve func(ctx context.Context, host string) ([]netip.Addr, error)
}

// found is the result of one lookup.
type found struct {
	at       []netip.AddrPort // gossip addresses, IPv4 first
	loopback netip.Addr       // a loopback address that was dropped
	err      error
}

// add keeps the addresses that may belong to other machines. Debian resolves a machine's own name to
// 127.0.1.1. So add keeps loopback addresses only if local is set, which means that this node itself is
// on loopback.
func (f *found) add(local bool, addrs ...netip.AddrPort) {
	for _, a := range addrs {
		switch {
		case a.Addr().IsLoopback() && !local:
			f.loopback = a.Addr()
		case rules.Reachable(a):
			f.at = append(f.at, a)
		}
	}
	slices.SortFunc(f.at, netip.AddrPort.Compare)
	f.at = slices.Compact(f.at)
	f.at = f.at[:min(len(f.at), foundMax)]
}

// lookup asks DNS for the name, or calls Discover for the zero Name.
func (s Search) lookup(ctx context.Context, n Name, port int, local bool) found {
	if n == (Name{}) {
		return s.discover(ctx, port, local)
	}
	return s.resolve(ctx, n, local)
}

// Lookup resolves one name to gossip addresses, IPv4 first. It omits those that other machines cannot use, such as
// Debian's 127.0.1.1. An error comes from the resolver.
func (s Search) Lookup(ctx context.Context, n Name) ([]netip.AddrPort, error) {
	f := s.resolve(ctx, n, false)
	return f.at, f.err
}

// resolve asks DNS for one name.
func (s Search) resolve(ctx context.Context, n Name, local bool) found {
	ctx, cancel := context.WithTimeout(ctx, resolveWait)
	defer cancel()
	ask := s.Resolve
	if ask == nil {
		ask = func(ctx context.Context, host string) ([]netip.Addr, error) {
			return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
		}
	}
	addrs, err := ask(ctx, n.question())
	f := found{err: err}
	for _, a := range addrs {
		f.add(local, netip.AddrPortFrom(a.Unmap(), n.Port))
	}
	return f
}

// discover calls Discover, and asks DNS for the names that it returns. port is the default for entries
// without a port.
func (s Search) discover(ctx context.Context, port int, local bool) found {
	call, cancel := context.WithTimeout(ctx, discoverWait)
	entries, err := s.Discover(call)
	cancel()
	f := found{err: err}
	var l JoinList
	for _, e := range entries[:min(len(entries), foundMax)] {
		if err := l.add(strings.TrimSpace(e), port); err != nil && f.err == nil {
			f.err = err
		}
	}
	f.add(local, l.Addrs...)
	each := make([]found, len(l.Names))
	var wg sync.WaitGroup
	for i, n := range l.Names {
		wg.Go(func() { each[i] = s.resolve(ctx, n, local) })
	}
	wg.Wait()
	for i, e := range each {
		f.add(local, e.at...)
		if e.loopback.IsValid() {
			f.loopback = e.loopback
		}
		if f.err == nil && e.err != nil {
			f.err = fmt.Errorf("%s: %s", l.Names[i].Host, causeOfLookup(e.err))
		}
	}
	return f
}

// firstFound returns the addresses of the first other machine that is found within dnsWait. It looks up the last host
// name only if the other lookups find nothing soon: see askLate.
func (s Search) firstFound(ctx context.Context, is string, port int) []netip.AddrPort {
	ctx, cancel := context.WithTimeout(ctx, dnsWait)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	results := make(chan found, len(s.Names)+len(s.Pools)+1)
	open := 0
	lookup := func(after time.Duration, f func() found) {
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
			after = dnsWait * 3 / 4
		}
		if n.String() != is {
			lookup(after, func() found { return s.resolve(ctx, n, false) })
		}
	}
	if s.Discover != nil {
		lookup(0, func() found { return s.discover(ctx, port, false) })
	}
	for range open {
		select {
		case f := <-results:
			if len(f.at) > 0 {
				return f.at
			}
		case <-ctx.Done():
			return nil
		}
	}
	return nil
}

// causeOfLookup returns the text of a lookup's error, without the name that was looked up.
func causeOfLookup(err error) string {
	if e := (*net.DNSError)(nil); errors.As(err, &e) && e.Err != "" {
		return e.Err
	}
	return rules.Tidy(err.Error(), 400)
}

package address

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/hostaddr"
	"github.com/quorate/quorate/internal/wait"
)

const (
	// minLookupInterval also precedes the first lookup. A new pod's name may not exist yet, and DNS would cache that.
	minLookupInterval = 3 * time.Second
	maxLookupInterval = time.Minute

	// startLookupTimeout is enough for /etc/hosts or a healthy name server.
	startLookupTimeout = 250 * time.Millisecond
)

// Names caches the addresses of the join list's host names and "dns:" entries. A nil Names has none. The methods may be
// called from any goroutine.
type Names struct {
	search bootstrap.Search
	own    string // this node's entry in canonical form, or ""

	mu       sync.Mutex
	resolved map[bootstrap.Name][]netip.AddrPort
	tried    bool // a lookup has had its full time
}

// NewNames returns an empty cache, or nil if DNS has no influence on the node's address.
func NewNames(o bootstrap.OwnAddr, search bootstrap.Search, own string) *Names {
	selector := hostaddr.ParseSelector(o.Explicit)
	needsFamily := selector.IsValid() && !selector.Subnet().IsValid() // an interface may have both
	if (isConfigured(o) && !needsFamily) || len(search.Names)+len(search.Pools) == 0 {
		return nil
	}
	return &Names{search: search, own: own, resolved: map[bootstrap.Name][]netip.AddrPort{}}
}

// Prefetch waits briefly for DNS, so that a node need not change its address just after its start.
func (n *Names) Prefetch(ctx context.Context) {
	if n == nil || len(hostaddr.Global()) < 2 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, startLookupTimeout)
	defer cancel()
	n.refresh(ctx)
}

// Run refreshes the cache with exponential backoff until ctx is cancelled. A change of the machine's addresses resets
// the backoff. A machine with one address has no choice, so it asks only once, to notice a later change.
func (n *Names) Run(ctx context.Context) {
	if n == nil {
		return
	}
	var known []netip.Addr
	var refreshed time.Time
	var interval time.Duration
	for wait.Sleep(ctx, minLookupInterval) {
		if addrs := hostaddr.Global(); !slices.Equal(addrs, known) {
			known = addrs
			interval = 0
		}
		if (len(known) > 1 || refreshed.IsZero()) && time.Since(refreshed) >= interval {
			n.refresh(ctx)
			refreshed = time.Now()
			interval = min(max(2*interval, minLookupInterval), maxLookupInterval)
		}
	}
}

// refresh resolves all names. A failed lookup keeps the previous result. The results are stored together, or the node
// could move by the other entries just before its own entry is resolved.
func (n *Names) refresh(ctx context.Context) {
	names := slices.Concat(n.search.Names, n.search.Pools)
	addrs := make([][]netip.AddrPort, len(names))
	errs := make([]error, len(names))
	var lookups sync.WaitGroup
	for i, name := range names {
		lookups.Go(func() { addrs[i], errs[i] = n.search.Lookup(ctx, name) })
	}
	lookups.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.tried = n.tried || ctx.Err() == nil
	for i, name := range names {
		if errs[i] == nil {
			n.resolved[name] = addrs[i]
		}
	}
}

// isPending reports whether the first lookups are still to come.
func (n *Names) isPending() bool {
	if n == nil || len(hostaddr.Global()) < 2 {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return !n.tried
}

func (n *Names) hasOwnName() bool { return n != nil && n.own != "" }

// ownIsLoopback reports whether the node's own name has only loopback addresses, as Debian installs it.
func (n *Names) ownIsLoopback() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for name, addrs := range n.resolved {
		if name.String() == n.own {
			return len(addrs) == 0 // a lookup omits them
		}
	}
	return false
}

// addrs returns the cached addresses of this node's entry, and those of the other entries.
func (n *Names) addrs() (own []netip.Addr, others []netip.AddrPort) {
	if n == nil {
		return nil, nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, name := range slices.Concat(n.search.Names, n.search.Pools) {
		if name.String() == n.own {
			own = addrsOf(n.resolved[name])
		} else {
			others = append(others, n.resolved[name]...)
		}
	}
	return own, others
}

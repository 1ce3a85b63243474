package vip

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/internal/wiring"
	"github.com/quorate/quorate/recipes"
)

// listTimeout is how long a new leader waits for a list that has its claim, before it takes the addresses without one.
const listTimeout = time.Second

var errOtherName = errors.New("one of the addresses is held under another name")

// A nameWatcher finds other election names that have one of the addresses, which is a mistake in the configuration.
// Such an address belongs to the leader with the oldest claim.
//
// A list that has a claim also has all older ones, and no older one can be added. So a candidate lists the claims once,
// when it joins the wait queue, and a failover needs no request.
type nameWatcher struct {
	client    *recipes.Client
	name      string
	addresses []netip.Addr

	mu      sync.Mutex
	claims  []wiring.VirtualIPClaim // of this name, and those of other names that have one of the addresses
	refused bool                    // the last list has failed, so no leader waits for one
	changes wait.Notifier
}

// run lists the claims whenever this name has a new one, or another name with one of the addresses changes. It returns
// when ctx is done.
func (w *nameWatcher) run(ctx context.Context) {
	var watches sync.WaitGroup
	defer watches.Wait()
	stale := make(chan struct{}, 1)
	watched := map[string]bool{}
	watch := func(name string) {
		if !watched[name] {
			watched[name] = true
			watches.Go(func() { w.watchElection(ctx, name, stale) })
		}
	}
	watch(w.name)
	for {
		select {
		case <-stale:
		case <-ctx.Done():
			return
		}
		claims, err := w.list(ctx)
		for _, c := range claims {
			watch(c.Name)
		}
		if err != nil && wait.Sleep(ctx, pollInterval) {
			wait.Signal(stale)
		}
	}
}

// watchElection signals stale at each change of that election that calls for a new list, until ctx is done.
func (w *nameWatcher) watchElection(ctx context.Context, name string, stale chan<- struct{}) {
	for {
		for info := range w.client.Election(name).Watch(ctx) {
			if name != w.name || w.lacksNewestClaim(info) {
				wait.Signal(stale)
			}
		}
		if !wait.Sleep(ctx, pollInterval) { // the cluster may have refused the watch
			return
		}
	}
}

// list reads and records the claims. If the cluster refuses that, the last list stays.
func (w *nameWatcher) list(ctx context.Context) ([]wiring.VirtualIPClaim, error) {
	claims, err := wiring.Of(w.client).ListVirtualIPClaims(ctx)
	claims = slices.DeleteFunc(claims, func(c wiring.VirtualIPClaim) bool { return c.Name != w.name && w.sharedWith(c) == nil })
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.refused = err != nil; err == nil {
		w.claims = claims
	}
	w.changes.Broadcast()
	return claims, err
}

func (w *nameWatcher) lacksNewestClaim(info recipes.ElectionInfo) bool {
	newest := info.Leader
	if n := len(info.Waiters); n > 0 {
		newest = &info.Waiters[n-1]
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return newest != nil && !w.hasClaimLocked(newest.Key)
}

func (w *nameWatcher) hasClaimLocked(key string) bool {
	return slices.ContainsFunc(w.claims, func(c wiring.VirtualIPClaim) bool { return c.Key == key })
}

// awaitList waits up to listTimeout for a list that has the claim with that key.
func (w *nameWatcher) awaitList(ctx context.Context, key string) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	_ = wait.Until(ctx, func() (bool, <-chan struct{}, error) { // an address without a holder is worse than one with two
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.refused || w.hasClaimLocked(key), w.changes.Changed(), nil
	})
}

// heldByOthers returns the addresses that the leader with that fence must omit, and a channel that closes when they may
// have changed.
func (w *nameWatcher) heldByOthers(fence int64) (held []netip.Addr, changed <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.claims {
		if c.Name != w.name && c.Leads && c.Fence < fence {
			held = append(held, w.sharedWith(c)...)
		}
	}
	slices.SortFunc(held, netip.Addr.Compare)
	return slices.Compact(held), w.changes.Changed()
}

// sharedWith returns those of the addresses that the claim has too.
func (w *nameWatcher) sharedWith(c wiring.VirtualIPClaim) (shared []netip.Addr) {
	theirs := strings.Fields(c.Value)
	for _, a := range w.addresses {
		if slices.Contains(theirs, a.String()) {
			shared = append(shared, a)
		}
	}
	return shared
}

// problems returns a problem for each other name whose leader has one of the addresses.
func (w *nameWatcher) problems() (found []problem.Problem) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.claims {
		if c.Name == w.name || !c.Leads {
			continue
		}
		found = append(found, problem.Problem{
			Code: "vip-two-names",
			What: fmt.Sprintf("the virtual IP %v is configured twice, under the names %s and %s",
				w.sharedWith(c)[0], problem.QuoteArg(min(w.name, c.Name)), problem.QuoteArg(max(w.name, c.Name))),
			Why: "only the name whose leader has been a candidate for longer has the address, so it may move to the other name's machines",
			Do:  "use one name for the address on all machines, or give one of the names another address",
		})
	}
	return found
}

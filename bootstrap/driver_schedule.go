package bootstrap

import (
	"maps"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
)

const (
	probeTimeout      = time.Second
	roundGrace        = 50 * time.Millisecond
	newAddrTimeout    = probeTimeout / 2       // for an address that never answered, so that missing nodes are known within a second
	deadAfterFailures = 1                      // after this many failures in a row, rounds do not wait for an address
	fastInterval      = 250 * time.Millisecond // between rounds, while the cluster changes
	slowInterval      = 3 * time.Second        // the interval grows to this without changes
	memberInterval    = 5 * time.Second        // between rounds while the member serves
	proxyInterval     = 10 * time.Second       // between rounds while this node is a proxy node
	minInterval       = 50 * time.Millisecond  // the shortest pause between rounds
	fastPeriod        = 10 * time.Second       // after the last change
	stableDelay       = 500 * time.Millisecond
	minSilentFailures = 3 // failed requests before a node counts as unreachable; time alone is not enough, as this process may stall
	maxNodes          = 128
	throttlePerNode   = 100 * time.Millisecond // pause between rounds, per unasked node; see Driver.unprobedCount
	unthrottledRounds = 8                      // the number of initial rounds that throttle does not delay
)

// throttle delays the next round if this node is one of many proxy nodes (see unprobedCount). When the members are
// slow, all proxy nodes lose contact with the leader's node at once. At the usual pace their requests and handshakes
// would keep the members slow.
func (d *Driver) throttle() {
	if d.round < unthrottledRounds {
		return
	}
	if gap := min(time.Duration(d.unprobedCount())*throttlePerNode, proxyInterval); gap > 0 {
		d.sleep(time.Until(d.roundStart.Add(gap/2 + rand.N(gap/2))))
	}
}

// requestTimeout returns the timeout of one request. The timeout is longer if this node is one of many proxy nodes (see
// unprobedCount). A request that times out closes its connection, so the next request costs a busy member a handshake.
func (d *Driver) requestTimeout() time.Duration {
	if d.unprobedCount() > 0 {
		return rpc.Timeout
	}
	return probeTimeout
}

// markActivity makes rounds follow quickly for a while.
func (d *Driver) markActivity() { d.lastActivity, d.interval = time.Now(), fastInterval }

// awaitRound waits until the next round is due, or something changes. It returns true if the member became ready: the
// next decision then needs no new answers.
func (d *Driver) awaitRound() (ready bool) {
	t := time.NewTimer(d.nextInterval())
	defer t.Stop()
	for {
		select {
		case <-d.ctx.Done():
			return false
		case <-t.C:
			return false
		case <-d.ready:
			d.ready = nil // handled; from now on the view shows that the member is ready
			return true
		case <-d.gossipChanged:
			d.gossipChanged = d.cfg.Gossip.Changed()
			if d.gossipSummary() == d.lastGossip {
				continue // the change concerns a node that this one does not probe
			}
			d.markActivity()
		case <-d.startLookups():
			continue
		case l := <-d.lookups:
			if !l.source.store(l.resolved) {
				continue
			}
			d.markActivity()
			return false // start the round at once: these addresses have not been asked yet
		case <-d.wakeup:
			d.markActivity()
		case r := <-d.results:
			if !d.recordLateResult(r) {
				continue
			}
			d.markActivity()
		}
		d.sleep(minInterval)
		return false
	}
}

func (d *Driver) nextInterval() time.Duration {
	p := max(d.interval, fastInterval)
	_, asksLeader := d.leaderAddr()
	isIdleMember := d.state.Member && (d.leadership == nil || !d.leadership.busy)
	switch {
	case asksLeader:
		p = proxyInterval
	case !d.overruledStopped.IsZero(): // the status counts down
		p = time.Second
	case d.plan.Corruption != "" && time.Since(d.checks.corruptSince) < fastPeriod:
		p = fastInterval
	case d.plan.Soon && time.Since(d.lastActivity) < fastPeriod:
		p = fastInterval
	case d.plan.Kind == rules.Blocked || isIdleMember:
		p = memberInterval
	case time.Since(d.lastActivity) > fastPeriod:
		d.interval = min(p*3/2, slowInterval)
	}
	if d.leadership == nil || p != memberInterval { // the leader counts rounds, so they need equal length
		p += rand.N(p / 4)
	}
	if !d.state.Member || d.leadership != nil {
		if s := d.untilStable(); s > 0 {
			p = min(p, s)
		}
	}
	if d.failed.backoff > 0 {
		p = min(p, max(time.Until(d.failed.retryAt), minInterval))
	}
	return p
}

func (d *Driver) sleep(t time.Duration) {
	select {
	case <-d.ctx.Done():
	case <-time.After(t):
	}
}

// hints holds the nodes that sent us a request. Gossip might not know these nodes.
type hints struct {
	mu    sync.Mutex
	nodes map[string]rpc.Caller
}

func (h *hints) add(c rpc.Caller) (changed bool) {
	if c.ID == "" {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.nodes == nil {
		h.nodes = map[string]rpc.Caller{}
	}
	if h.nodes[c.ID] == c {
		return false
	}
	if len(h.nodes) >= maxNodes {
		clear(h.nodes) // live nodes will ask again
	}
	h.nodes[c.ID] = c
	return true
}

// drop forgets the callers at an address that is unreachable.
func (h *hints) drop(addr netip.AddrPort) {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.nodes, func(_ string, c rpc.Caller) bool { return c.RPC == addr })
}

// addrs returns the RPC addresses of the callers, except for those IDs.
func (h *hints) addrs(except map[string]bool) []netip.AddrPort {
	h.mu.Lock()
	defer h.mu.Unlock()
	var addrs []netip.AddrPort
	for id, c := range h.nodes {
		if !except[id] {
			addrs = append(addrs, c.RPC)
		}
	}
	return addrs
}

package gossip

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
)

const (
	minJoinBackoff = 100 * time.Millisecond // between the first tries, while a cluster comes up
	maxJoinBackoff = 2 * time.Second        // the pause grows to this
	fastJoinPeriod = time.Minute            // the short pauses apply for this long after the start, or after new targets
	rejoinInterval = 15 * time.Second       // later pauses last from rejoinInterval to twice that; memberlist itself never retries dead nodes
	maxTargets     = 64
)

// A JoinTry is the result of the tries to reach one address by gossip.
type JoinTry struct {
	Addr  netip.AddrPort
	Err   error     // the error of the last try; nil if it succeeded
	Since time.Time // when the tries began to fail, or to succeed
}

// joiner is the state of the re-join loop.
type joiner struct {
	mu      sync.Mutex
	extra   []netip.AddrPort
	busy    map[netip.AddrPort]bool
	tries   map[netip.AddrPort]JoinTry
	added   chan struct{}
	stopped bool
	wg      sync.WaitGroup
}

// AddTargets adds gossip addresses of known peers: the cached ones, and those of etcd's members. They are tried like
// seeds while no live peer has that address. If there are too many, the newest are kept.
func (g *Gossip) AddTargets(addrs ...netip.AddrPort) {
	j := &g.joiner
	j.mu.Lock()
	defer j.mu.Unlock()
	added := false
	for _, a := range addrs {
		a = unmap(a)
		if !rules.Reachable(a) || slices.Contains(j.extra, a) {
			continue
		}
		if len(j.extra) == maxTargets {
			j.extra = slices.Delete(j.extra, 0, 1)
		}
		j.extra = append(j.extra, a)
		added = true
	}
	if added {
		select {
		case j.wakeup() <- struct{}{}:
		default:
		}
	}
}

// wakeup returns j.added, which it creates on first use. The caller holds mu.
func (j *joiner) wakeup() chan struct{} {
	if j.added == nil {
		j.added = make(chan struct{}, 1)
	}
	return j.added
}

// Tries returns the result for each address that gossip tried to join, sorted.
func (g *Gossip) Tries() []JoinTry {
	j := &g.joiner
	j.mu.Lock()
	defer j.mu.Unlock()
	tries := make([]JoinTry, 0, len(j.tries))
	for _, t := range j.tries {
		tries = append(tries, t)
	}
	slices.SortFunc(tries, func(a, b JoinTry) int { return a.Addr.Compare(b.Addr) })
	return tries
}

// joinLoop reconnects nodes after a partition. memberlist does not: it contacts only live nodes, and forgets dead ones.
func (g *Gossip) joinLoop() {
	j := &g.joiner
	j.mu.Lock()
	more := j.wakeup()
	j.mu.Unlock()
	start, wait := time.Now(), minJoinBackoff
	for {
		missing := g.missingTargets()
		for _, a := range missing {
			g.tryJoin(a)
		}
		if g.lostMajority() {
			g.sendBeacon(g.cfg.Cluster)
		} else if g.lostMembers() {
			g.sendBeacon(g.cfg.Cluster + proxyBeaconSuffix)
		}
		pause := wait + rand.N(wait)
		if (len(missing) == 0 && !g.lostMembers()) || time.Since(start) > fastJoinPeriod {
			pause = g.cfg.rejoinInterval + rand.N(g.cfg.rejoinInterval)
		}
		wait = min(2*wait, maxJoinBackoff)
		changed := g.Changed()
		if len(missing) > 0 {
			changed = nil // the loop is retrying already
		}
		select {
		case <-g.ctx.Done():
			return
		case <-more:
			start, wait = time.Now(), minJoinBackoff
		case <-changed:
		case <-time.After(pause):
		}
	}
}

// missingTargets returns the targets without a live peer. Targets are the seeds, the
// added addresses, and the addresses of dead peers.
func (g *Gossip) missingTargets() []netip.AddrPort {
	g.joiner.mu.Lock()
	targets := slices.Concat(g.cfg.Seeds, g.joiner.extra)
	g.joiner.mu.Unlock()
	alive := map[netip.AddrPort]bool{g.cfg.Self.Gossip: true}
	for _, p := range g.Peers() {
		if p.Alive {
			alive[p.Gossip] = true
		} else if !p.Foreign {
			targets = append(targets, p.Gossip)
		}
	}
	slices.SortFunc(targets, netip.AddrPort.Compare)
	return slices.DeleteFunc(slices.Compact(targets), func(a netip.AddrPort) bool { return alive[a] })
}

// tryJoin joins one address on its own goroutine, unless a try is already running.
// An address that drops packets must not hold up the others.
func (g *Gossip) tryJoin(a netip.AddrPort) {
	j := &g.joiner
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.stopped || j.busy[a] || len(j.busy) >= maxTargets {
		return
	}
	if j.busy == nil {
		j.busy, j.tries = map[netip.AddrPort]bool{}, map[netip.AddrPort]JoinTry{}
	}
	j.busy[a] = true
	j.wg.Go(func() {
		_, err := g.list.Join([]string{a.String()})
		j.mu.Lock()
		defer j.mu.Unlock()
		delete(j.busy, a)
		if len(j.tries) >= maxPeers {
			clear(j.tries) // addresses that are still targets will be tried again
		}
		if old, ok := j.tries[a]; !ok || (old.Err == nil) != (err == nil) {
			j.tries[a] = JoinTry{Addr: a, Err: err, Since: time.Now()}
		} else {
			j.tries[a] = JoinTry{Addr: a, Err: err, Since: old.Since}
		}
	})
}

// stop prevents further join attempts. The transport's Shutdown ends the attempts in
// progress, and shutdown then waits for them.
func (j *joiner) stop() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.stopped = true
}

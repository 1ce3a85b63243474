package bootstrap

import (
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/wait"
)

const (
	clientInterval   = 10 * time.Second      // between two requests to the leader's node
	clientMinBackoff = 50 * time.Millisecond // the first pause between rounds while no leader is known
	clientMaxBackoff = 2 * time.Second       // the longest pause between such rounds
	clientTimeout    = 2 * time.Second
	clientGrace      = 100 * time.Millisecond // extra wait for other answers after the leader has answered
)

// ClientConfig is what [StartClient] needs.
type ClientConfig struct {
	State   rules.State
	Cluster string

	Seeds      []netip.AddrPort // the gossip addresses of the join list
	Search     Search           // the other entries of the join list
	GossipPort int              // for entries without a port
	// RPCAddrs maps gossip addresses to cluster RPC addresses.
	RPCAddrs func([]netip.AddrPort) []netip.AddrPort

	Probe func(context.Context, netip.AddrPort, rpc.Caller) (rules.PeerStatus, error)
	// NextLeader returns the cluster RPC address of the leader that follows the one at was, if the member
	// that serves this node knows it. Only that node is asked then. NextLeader may be nil.
	NextLeader func(ctx context.Context, was netip.AddrPort) (netip.AddrPort, bool)
	// OtherLeader returns the cluster RPC address of the leader, if the member that serves this node names another
	// than the one at that address. A former leader whose disk hangs still claims to lead. OtherLeader may be nil.
	OtherLeader func(ctx context.Context, than netip.AddrPort) (netip.AddrPort, bool)
	// Local reports whether an address belongs to this machine.
	Local func(netip.Addr) bool
	// Save keeps the members' addresses for the next start, and for the node's guard process.
	Save   func(rules.State) error
	Logger *slog.Logger
}

// A Client replaces the [Driver] on a node that never has a member. It only polls the member list. It does not
// announce itself, so no node can put it on a roster, admit it, or wait for it.
type Client struct {
	cfg    ClientConfig
	wakeup chan struct{}
	cancel context.CancelFunc
	wg     sync.WaitGroup

	firstLookups     context.Context // the first round waits until it is done
	firstLookupsDone context.CancelFunc

	mu         sync.Mutex
	status     DriverStatus // of the last round
	hadNoAddrs bool         // that round had no address to probe
	sources    []*source
	changed    wait.Notifier

	// Owned by run.
	cluster rules.Hash                     // the cluster that serves this node
	list    []rules.ListEntry              // the last list from a member of cluster
	probes  map[netip.AddrPort]clientProbe // the last result from each address
}

type clientProbe struct {
	status *rules.PeerStatus // the last response; nil if there was never one
	when   time.Time         // of that response
	err    error             // why the last request failed
}

func (p clientProbe) isMemberOf(cluster rules.Hash) bool {
	return p.err == nil && p.status != nil && p.status.Member == cluster && cluster != (rules.Hash{})
}

func (p clientProbe) isLeaderOf(cluster rules.Hash) bool {
	return p.isMemberOf(cluster) && p.status.RunningID != 0 && p.status.RunningID == p.status.Leader
}

// StartClient starts a Client, which asks for the members in the background.
func StartClient(cfg ClientConfig) *Client {
	ctx, cancel := context.WithCancel(context.Background())
	c := &Client{cfg: cfg, wakeup: make(chan struct{}, 1), cancel: cancel, sources: cfg.Search.sources(), probes: map[netip.AddrPort]clientProbe{}}
	c.firstLookups, c.firstLookupsDone = context.WithTimeout(ctx, clientGrace)
	c.status = DriverStatus{State: cfg.State, Phase: "waiting", Plan: rules.Join}
	c.wg.Go(func() { c.run(ctx) })
	return c
}

// Changed returns a channel that is closed after the next round.
func (c *Client) Changed() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.changed.Changed()
}

// PollNow starts a round at once, in which all members are asked.
func (c *Client) PollNow() {
	select {
	case c.wakeup <- struct{}{}:
	default:
	}
}

// Close stops the Client and waits for its requests and lookups to end.
func (c *Client) Close() {
	c.cancel()
	c.wg.Wait()
}

func (c *Client) run(ctx context.Context) {
	var seeds []netip.AddrPort
	for pause, all := clientMinBackoff, true; ; {
		start := time.Now()
		at, hasLeader := c.leader()
		if hasLeader && !all { // ask only the leader: a thousand clients then send a hundred requests a second
			c.probe(ctx, withOtherLeader(ctx, at, c.cfg.OtherLeader))
			_, hasLeader = c.leader()
			if !hasLeader && c.cfg.NextLeader != nil {
				if next, ok := c.cfg.NextLeader(ctx, at); ok {
					c.probe(ctx, []netip.AddrPort{next})
					_, hasLeader = c.leader()
				}
			}
		}
		if !hasLeader {
			seeds = c.findSeeds(ctx)
		}
		if !hasLeader || all {
			c.probeAll(ctx, seeds)
		}
		if ctx.Err() != nil {
			return
		}
		c.publishStatus(start, seeds)
		next := clientInterval*3/4 + rand.N(clientInterval/2)
		_, hasLeader = c.leader()
		if hasLeader {
			pause = clientMinBackoff
		} else {
			next, pause = pause+rand.N(pause), min(2*pause, clientMaxBackoff)
		}
		select {
		case <-ctx.Done():
			return
		case <-c.wakeup:
			all = true
		case <-time.After(next):
			all = false
		}
	}
}

// probeAll asks the machines of the join list and all known members. Then it asks the further members
// that their answers name. This matters because the join list may contain only one current member.
func (c *Client) probeAll(ctx context.Context, seeds []netip.AddrPort) {
	addrs := slices.Concat(seeds, c.memberAddrs())
	for _, p := range c.cfg.State.Peers {
		addrs = append(addrs, p.RPC)
	}
	slices.SortFunc(addrs, netip.AddrPort.Compare)
	addrs = slices.Compact(addrs)
	maps.DeleteFunc(c.probes, func(a netip.AddrPort, _ clientProbe) bool { return !slices.Contains(addrs, a) })
	c.probe(ctx, addrs)
	c.probe(ctx, slices.DeleteFunc(c.memberAddrs(), func(a netip.AddrPort) bool { return slices.Contains(addrs, a) }))
}

// probe queries these addresses concurrently. Once a leader has responded, it waits only briefly for the rest, so a
// machine that is down does not delay it.
func (c *Client) probe(ctx context.Context, addrs []netip.AddrPort) {
	ctx, cancel := context.WithTimeout(ctx, clientTimeout)
	defer cancel()
	type result struct {
		at netip.AddrPort
		clientProbe
	}
	results := make(chan result, len(addrs))
	for _, at := range addrs {
		go func() {
			st, err := c.cfg.Probe(ctx, at, rpc.Caller{})
			results <- result{at, clientProbe{&st, time.Now(), err}}
		}()
	}
	var late *time.Timer
	for range addrs {
		r := <-results
		switch {
		case r.err != nil:
			r.status, r.when = c.probes[r.at].status, c.probes[r.at].when
		case late == nil && r.isLeaderOf(c.cluster), late == nil && c.cluster == (rules.Hash{}) && r.isLeaderOf(r.status.Member):
			late = time.AfterFunc(clientGrace, cancel)
			defer late.Stop()
		}
		c.probes[r.at] = r.clientProbe
	}
	c.updateMembers()
}

// updateMembers chooses the cluster, and takes its newest member list.
func (c *Client) updateMembers() {
	if cluster := chooseCluster(c.cluster, c.probes); cluster != c.cluster {
		c.cluster, c.list = cluster, nil
	}
	if at, hasLeader := c.leader(); hasLeader {
		c.list = c.probes[at].status.List
	}
}

// chooseCluster returns the cluster that serves a client. If two clusters with the same name exist, the
// client must not read from one and write to the other. So the client keeps its current cluster
// while any member of that cluster answers.
func chooseCluster(home rules.Hash, probes map[netip.AddrPort]clientProbe) rules.Hash {
	count := map[rules.Hash]int{}
	for _, h := range probes {
		if h.err == nil && h.status.Member != (rules.Hash{}) {
			count[h.status.Member]++
		}
	}
	if count[home] > 0 {
		return home
	}
	for cluster, n := range count {
		if n > count[home] || (n == count[home] && cluster.String() < home.String()) { // break ties so that all clients choose the same cluster
			home = cluster
		}
	}
	return home
}

// leader returns the RPC address of the leader's node.
func (c *Client) leader() (at netip.AddrPort, ok bool) {
	for a, h := range c.probes {
		if h.isLeaderOf(c.cluster) && (!ok || h.status.Term > c.probes[at].status.Term) {
			at, ok = a, true
		}
	}
	return at, ok
}

// memberAddrs returns the cluster RPC addresses of the members. Only the leader's list has these addresses. A
// follower's list has only raft addresses, so the RPC ports are then guessed from the default port layout.
func (c *Client) memberAddrs() (addrs []netip.AddrPort) {
	for _, e := range c.list {
		if e.RPC.IsValid() {
			addrs = append(addrs, e.RPC)
		}
	}
	if _, hasLeader := c.leader(); hasLeader {
		return addrs
	}
	for _, h := range c.probes {
		if h.isMemberOf(c.cluster) {
			addrs = append(addrs, guessRPCAddrs(h.status)...)
		}
	}
	slices.SortFunc(addrs, netip.AddrPort.Compare)
	return slices.Compact(addrs)
}

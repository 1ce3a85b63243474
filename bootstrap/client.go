package bootstrap

import (
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

const (
	clientInterval   = 10 * time.Second      // between two requests to the leader's node
	clientFirstPause = 50 * time.Millisecond // the first pause between rounds while no leader is known
	clientMaxPause   = 2 * time.Second       // the longest pause between such rounds
	clientWait       = 2 * time.Second
	clientGrace      = 100 * time.Millisecond // extra wait for other answers after the leader has answered
)

// ClientConfig is what [StartClient] needs.
type ClientConfig struct {
	State   State
	Cluster string

	// Seeds returns the cluster RPC addresses of the machines of the join list. It is called for each
	// round in which no leader is known.
	Seeds func(context.Context) []netip.AddrPort
	Ask   func(context.Context, netip.AddrPort, Caller) (Answer, error)
	// NextLeader returns the cluster RPC address of the leader that follows the one at was, if the member
	// that serves this node knows it. Only that node is asked then. NextLeader may be nil.
	NextLeader func(ctx context.Context, was netip.AddrPort) (netip.AddrPort, bool)
	// Local reports whether an address belongs to this machine.
	Local func(netip.Addr) bool
	// Save keeps the members' addresses for the next start, and for the node's guard process.
	Save   func(State) error
	Logger *slog.Logger
}

// A Client replaces the [Driver] on a node that never has a member. It only polls the member list. It does not
// announce itself, so no node can put it on a roster, admit it, or wait for it.
type Client struct {
	cfg    ClientConfig
	hurry  chan struct{}
	cancel context.CancelFunc
	done   chan struct{}
	shown  atomic.Pointer[DriverStatus]

	mu      sync.Mutex
	changed wait.Notifier

	// Owned by run.
	home    Hash                     // the cluster that serves this node
	list    []ListEntry              // the last list from a member of home
	answers map[netip.AddrPort]heard // the last result from each address
}

type heard struct {
	answer *Answer   // the last answer; nil if there was never one
	when   time.Time // of that answer
	err    error     // why the last request failed
}

func (h heard) member(home Hash) bool {
	return h.err == nil && h.answer != nil && h.answer.Member == home && home != (Hash{})
}

func (h heard) leads(home Hash) bool {
	return h.member(home) && h.answer.Runs != 0 && h.answer.Runs == h.answer.Leader
}

// StartClient starts a Client, which asks for the members in the background.
func StartClient(cfg ClientConfig) *Client {
	ctx, cancel := context.WithCancel(context.Background())
	c := &Client{cfg: cfg, hurry: make(chan struct{}, 1), cancel: cancel, done: make(chan struct{}), answers: map[netip.AddrPort]heard{}}
	c.shown.Store(&DriverStatus{State: cfg.State, Phase: "waiting", Plan: Join})
	go c.run(ctx)
	return c
}

// Status returns the newest status. It does not block.
func (c *Client) Status() DriverStatus { return *c.shown.Load() }

// Changed returns a channel that is closed after the next round.
func (c *Client) Changed() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.changed.Changed()
}

// Hurry starts a round at once, in which all members are asked.
func (c *Client) Hurry() {
	select {
	case c.hurry <- struct{}{}:
	default:
	}
}

// Close stops the Client and waits for its requests to end.
func (c *Client) Close() {
	c.cancel()
	<-c.done
}

func (c *Client) run(ctx context.Context) {
	defer close(c.done)
	var seeds []netip.AddrPort
	for pause, all := clientFirstPause, true; ; {
		asked := time.Now()
		at, led := c.leader()
		if led && !all { // ask only the leader: a thousand clients then send a hundred requests a second
			c.ask(ctx, []netip.AddrPort{at})
			_, led = c.leader()
			if !led && c.cfg.NextLeader != nil {
				if next, ok := c.cfg.NextLeader(ctx, at); ok {
					c.ask(ctx, []netip.AddrPort{next})
					_, led = c.leader()
				}
			}
		}
		if !led {
			seeds = c.cfg.Seeds(ctx)
		}
		if !led || all {
			c.askAll(ctx, seeds)
		}
		if ctx.Err() != nil {
			return
		}
		c.show(asked, seeds)
		next := clientInterval*3/4 + rand.N(clientInterval/2)
		_, led = c.leader()
		if led {
			pause = clientFirstPause
		} else {
			next, pause = pause+rand.N(pause), min(2*pause, clientMaxPause)
		}
		select {
		case <-ctx.Done():
			return
		case <-c.hurry:
			all = true
		case <-time.After(next):
			all = false
		}
	}
}

// askAll asks the machines of the join list and all known members. Then it asks the further members
// that their answers name. This matters because the join list may contain only one current member.
func (c *Client) askAll(ctx context.Context, seeds []netip.AddrPort) {
	addrs := slices.Concat(seeds, c.members())
	for _, p := range c.cfg.State.Peers {
		addrs = append(addrs, p.RPC)
	}
	slices.SortFunc(addrs, netip.AddrPort.Compare)
	addrs = slices.Compact(addrs)
	maps.DeleteFunc(c.answers, func(a netip.AddrPort, _ heard) bool { return !slices.Contains(addrs, a) })
	c.ask(ctx, addrs)
	c.ask(ctx, slices.DeleteFunc(c.members(), func(a netip.AddrPort) bool { return slices.Contains(addrs, a) }))
}

// probe queries these addresses concurrently. Once a leader has responded, it waits only briefly for the rest, so a
// machine that is down does not delay it.
func (c *Client) ask(ctx context.Context, addrs []netip.AddrPort) {
	ctx, cancel := context.WithTimeout(ctx, clientWait)
	defer cancel()
	type result struct {
		at netip.AddrPort
		heard
	}
	results := make(chan result, len(addrs))
	for _, at := range addrs {
		go func() {
			a, err := c.cfg.Ask(ctx, at, Caller{})
			results <- result{at, heard{&a, time.Now(), err}}
		}()
	}
	var late *time.Timer
	for range addrs {
		r := <-results
		switch {
		case r.err != nil:
			r.answer, r.when = c.answers[r.at].answer, c.answers[r.at].when
		case late == nil && r.leads(c.home), late == nil && c.home == (Hash{}) && r.leads(r.answer.Member):
			late = time.AfterFunc(clientGrace, cancel)
			defer late.Stop()
		}
		c.answers[r.at] = r.heard
	}
	c.learn()
}

// learn chooses the cluster, and takes its newest member list.
func (c *Client) learn() {
	if home := chooseHome(c.home, c.answers); home != c.home {
		c.home, c.list = home, nil
	}
	if at, led := c.leader(); led {
		c.list = c.answers[at].answer.List
	}
}

// chooseHome returns the cluster that serves a client. If two clusters with the same name exist, the
// client must not read from one and write to the other. So the client keeps its current cluster,
// home, while any member of that cluster answers.
func chooseHome(home Hash, answers map[netip.AddrPort]heard) Hash {
	count := map[Hash]int{}
	for _, h := range answers {
		if h.err == nil && h.answer.Member != (Hash{}) {
			count[h.answer.Member]++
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
	for a, h := range c.answers {
		if h.leads(c.home) && (!ok || h.answer.Term > c.answers[at].answer.Term) {
			at, ok = a, true
		}
	}
	return at, ok
}

// members returns the cluster RPC addresses of the members. Only the leader's list has these
// addresses. A follower's list has only raft addresses, so the RPC ports are then guessed from the
// default port layout.
func (c *Client) members() (addrs []netip.AddrPort) {
	for _, e := range c.list {
		if e.RPC.IsValid() {
			addrs = append(addrs, e.RPC)
		}
	}
	if _, led := c.leader(); led {
		return addrs
	}
	for _, h := range c.answers {
		if h.member(c.home) {
			addrs = append(addrs, guessed(h.answer)...)
		}
	}
	slices.SortFunc(addrs, netip.AddrPort.Compare)
	return slices.Compact(addrs)
}

package rig

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/resource"
	"github.com/quorate/quorate/node"
)

// A Plan says what a cluster is made of.
type Plan struct {
	Seed    uint64
	Recipes []string // that its nodes use from the start
	Program string   // that has the application; "" = this one

	Spares int  // machines besides the voters: a learner, then proxy nodes; they need SharedNetwork
	Ports  bool // the nodes have the application [app.WithPorts]; that needs SharedNetwork

	SharedNetwork bool // the nodes use that of this machine, although they could have their own
}

// A Cluster is nodes inside the application, each a process, and the resource that their
// locks protect.
type Cluster struct {
	Nodes     []*Node
	Histories string // the directory
	NoNetwork error  // why the nodes share this machine's loopback; nil if each has a network of its own

	site     *Site
	loopback []netip.AddrPort // of gossip, by machine; nil if each has a network
	net      *network
	rec      *history.Recorder // what the rig does to the others
	counters *history.Recorder // what the resource accepts
	resource *resource.Server
}

// A Node is one of them. Its data outlives its processes.
type Node struct {
	c   *Cluster
	i   int
	cfg app.Config
	bin string // has the application
	*process
	client func() // ends the flood on its socket, while there is one
}

// Voters is how many nodes of a cluster vote.
const Voters = 3

const (
	daemon     = 2 // the machine whose program goes into the background under its guard
	gossipPort = 4780
	raftPort   = gossipPort + 2
	patience   = 5 * time.Minute // for whatever should take a second, longer than the application's
)

var errShared = errors.New("the nodes are to share that of this machine")

// NewCluster forms a cluster of three whose nodes use these recipes from the start.
func (s *Site) NewCluster(ctx context.Context, seed uint64, recipes ...string) (*Cluster, error) {
	return s.Form(ctx, Plan{Seed: seed, Recipes: recipes})
}

// Form forms a cluster, and waits until each machine has its place.
func (s *Site) Form(ctx context.Context, p Plan) (c *Cluster, err error) {
	if p.Program == "" {
		if p.Program, err = os.Executable(); err != nil {
			return nil, err
		}
	}
	dir, err := os.MkdirTemp(s.Dir, "c")
	if err != nil {
		return nil, err
	}
	c = &Cluster{site: s, Histories: filepath.Join(dir, "histories"), NoNetwork: errShared}
	if err := os.Mkdir(c.Histories, 0o700); err != nil {
		return nil, err
	}
	if c.rec, err = history.Create(c.Histories, "rig"); err != nil {
		return nil, err
	}
	c.rec.Note(history.Op{Kind: judge.Clock, N: time.Now().UnixNano()})
	if c.counters, err = history.Create(c.Histories, "resource"); err != nil {
		return nil, err
	}
	if c.resource, err = resource.Serve(filepath.Join(dir, "resource.sock"), c.counters); err != nil {
		return nil, err
	}
	defer func(c *Cluster) {
		if err != nil {
			c.Kill()
			err = errors.Join(err, c.Close())
		}
	}(c)
	if !p.SharedNetwork {
		c.net, c.NoNetwork = newNetwork(s.ID, Voters+1) // one is for a stranger
	}
	if c.net == nil {
		if c.loopback, err = s.Loopback(Voters + p.Spares); err != nil {
			return nil, err
		}
	}
	secret, err := NewSecret(dir)
	if err != nil {
		return nil, err
	}
	for i := range Voters + p.Spares {
		n := &Node{c: c, i: i, bin: p.Program, cfg: app.Config{
			Node: nameOf(i), Dir: filepath.Join(dir, nameOf(i)), Secret: secret, Voters: Voters, BasePort: int(c.gossip(i).Port()),
			Histories: c.Histories, Resource: filepath.Join(dir, "resource.sock"), Recipes: p.Recipes, Seed: p.Seed,
			Pace: time.Duration(len(p.Recipes)) * 10 * time.Millisecond, // together they load the machine as one recipe on three nodes does
		}}
		if p.Ports {
			free, err := s.Loopback(1)
			if err != nil {
				return nil, err
			}
			n.cfg.AppPorts = [2]int{int(free[0].Port()), int(free[0].Port()) + 1}
		}
		c.Nodes = append(c.Nodes, n)
		if err := os.Mkdir(n.cfg.Dir, 0o700); err != nil {
			return nil, err
		}
	}
	for _, n := range c.Nodes {
		if err := n.start(); err != nil {
			return nil, err
		}
	}
	return c, c.Ready(ctx)
}

// gossip is where a machine is found now.
func (c *Cluster) gossip(i int) netip.AddrPort {
	if c.net == nil {
		return c.loopback[i]
	}
	return netip.AddrPortFrom(c.net.addrs[i], gossipPort)
}

// join is the list in the configuration of whoever is started now.
func (c *Cluster) join() (list []string) {
	for i := range Voters {
		list = append(list, c.gossip(i).String())
	}
	return list
}

// Become ends the node's process, by a crash or in order, and starts another program in its place.
func (c *Cluster) Become(ctx context.Context, n *Node, program string, crash bool) error {
	f := Fault{Kind: "stop", begin: (*Node).finish, end: (*Node).start}
	if crash {
		f.Kind, f.begin = "kill", (*Node).crash
	}
	n.bin = program
	if err := c.Inflict(ctx, f, n, 0); err != nil {
		return err
	}
	return c.Ready(ctx)
}

// start starts the node's next process.
func (n *Node) start() error {
	n.cfg.Join = n.c.join()
	if err := n.launch(); err != nil {
		return err
	}
	return n.configure()
}

// launch starts the node's next process, which waits to be configured.
func (n *Node) launch() error {
	args := n.command(app.Arg)
	guarded := n.c.site.Guarded && n.i > 0
	if guarded {
		program := app.Arg
		if n.i == daemon {
			program = app.DaemonArg
		}
		args = n.command(app.PeerArg, "guard", "--data-dir", n.cfg.Data(), "--", n.bin, program)
	}
	n.cfg.Life++
	p, err := n.c.site.spawn(Launch{Args: args, Log: filepath.Join(n.cfg.Dir, "log"), guarded: guarded})
	if err == nil && guarded {
		err = p.under()
	}
	if err != nil {
		return err
	}
	n.process = p
	return nil
}

// command is the application's program with other arguments, on the node's machine.
func (n *Node) command(args ...string) []string {
	var machine []string
	if n.c.net != nil {
		machine = n.c.net.on(n.i)
	}
	return slices.Concat(machine, []string{n.bin}, args)
}

func (n *Node) configure() error { return n.send(n.cfg) }

// Name is what the node is called.
func (n *Node) Name() string { return n.cfg.Node }

func (n *Node) socket() string { return filepath.Join(n.cfg.Dir, "peer.sock") }

func (n *Node) remote() node.Remote {
	return node.Remote{Socket: n.socket()}
}

// Ready waits until every node has read through a majority, and has its place.
func (c *Cluster) Ready(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	// The first error ends the wait: the others may need that node.
	var first error
	var once sync.Once
	waits, end := context.WithCancel(ctx)
	defer end()
	All(c.Nodes, func(n *Node) error {
		if err := n.ready(waits, n.Name(), n.remote()); err != nil {
			once.Do(func() { first = err })
			end()
		}
		return nil
	})
	if first != nil {
		return c.stuck(ctx, first)
	}
	c.rec.Note(history.Op{Kind: judge.Recovered})
	return nil
}

// Leader returns the node that leads raft, according to most nodes.
func (c *Cluster) Leader(ctx context.Context) (*Node, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		votes := map[string]int{}
		ids := map[string]*Node{}
		for _, n := range c.Nodes {
			if s, err := n.status(ctx); err == nil {
				ids[s.ID] = n
				votes[s.Leader]++
			}
		}
		for id, n := range ids {
			if votes[id] > Voters/2 {
				return n, nil
			}
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return nil, fmt.Errorf("find the raft leader: %w", context.Cause(ctx))
		}
	}
}

// answer is the node's status, for which a busy machine may take a while.
func (n *Node) answer(ctx context.Context) (node.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		s, err := n.status(ctx)
		if err == nil || ctx.Err() != nil || !n.runs() {
			return s, err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// status does not wait for a node that is stopped.
func (n *Node) status(ctx context.Context) (node.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return n.remote().Status(ctx)
}

// Phase has every node do something (app.Rest, app.Settle) at the same time, and
// waits for all of them.
func (c *Cluster) Phase(ctx context.Context, word string) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if word == app.Rest {
		c.rec.Note(history.Op{Kind: judge.WorkloadEnd})
	}
	return c.stuck(ctx, All(c.Nodes, func(n *Node) error { return n.ask(ctx, word) }))
}

// stuck records that nodes do not go on although no fault is left, unless the caller
// gave up.
func (c *Cluster) stuck(ctx context.Context, err error) error {
	if err != nil && !errors.Is(ctx.Err(), context.Canceled) {
		c.rec.Note(history.Op{Kind: judge.NotRecovered, Error: err.Error()})
	}
	return err
}

// Kill ends the nodes by force, so that Close need not wait for them.
func (c *Cluster) Kill() {
	for _, n := range c.Nodes {
		if n.process != nil {
			n.off()
		}
	}
}

// Close ends the nodes in good order, and what still runs after that by force.
func (c *Cluster) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	all := All(c.Nodes, func(n *Node) error {
		if n.process == nil {
			return nil
		}
		return n.end(ctx)
	})
	if c.net != nil {
		c.net.wire.Close()
	}
	return errors.Join(all, c.resource.Close(), c.rec.Close(), c.counters.Close(), clear(c.site.ID))
}

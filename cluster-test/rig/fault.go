package rig

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
)

// A Fault is something that happens to one node, or to all at once, and lasts a
// while.
type Fault struct {
	Kind     string
	Leader   bool                // the node leads raft
	All      bool                // it happens to all
	Long     bool                // it takes too long for a short run
	From, To time.Duration       // how long it lasts
	begin    func(*Node) error   // an error: it did not bite
	also     func(*Node) []*Node // whom else it may cost a lease
	end      func(*Node) error
	network  bool // it needs a network for each node
	guard    bool // it needs a program under peer guard
	daemon   bool // it needs the program that goes into the background under its guard
	command  bool // it needs commands that run programs
}

// Faults are those that need a real kernel, and a few by which the simulation is checked. A pause is longer
// than each lease of the application; a raft leader that is stopped for longer than an
// election takes is deposed.
var Faults = []Fault{
	{Kind: "kill", From: 0, To: 5 * time.Second, begin: (*Node).crash, end: (*Node).start},
	{Kind: "kill leader", Leader: true, From: 0, To: 9 * time.Second, begin: (*Node).crash, end: (*Node).start},
	{Kind: "kill all", All: true, From: 0, To: 2 * time.Second, begin: (*Node).crash, also: (*Node).others, end: (*Node).start},
	{Kind: "kill guarded", From: 0, To: 5 * time.Second, begin: (*Node).dieGuarded, end: (*Node).start},
	{Kind: "kill guarded leader", Leader: true, From: 0, To: 5 * time.Second, begin: (*Node).dieGuarded, end: (*Node).start},
	{Kind: "kill while its guard works", From: 0, To: 5 * time.Second, begin: (*Node).dieWithGuard, end: (*Node).start, guard: true},
	{Kind: "lose guard", From: time.Second, To: 3 * time.Second, begin: (*Node).orphan, end: (*Node).stay, guard: true},
	{Kind: "power cut under guard", Long: true, From: 0, To: 5 * time.Second, begin: (*Node).lose, end: (*Node).start, guard: true, daemon: true},
	{Kind: "kill commands", From: 0, To: time.Second, begin: (*Node).killWrappers, end: (*Node).stay, command: true},
	{Kind: "pause commands", From: 4 * time.Second, To: 6 * time.Second, begin: (*Node).stopWrappers, end: (*Node).contWrappers, command: true},
	{Kind: "stop", From: 0, To: 2 * time.Second, begin: (*Node).finish, end: (*Node).start},
	{Kind: "stop leader", Leader: true, From: 0, To: 2 * time.Second, begin: (*Node).finish, end: (*Node).start},
	{Kind: "pause past TTL", From: 4 * time.Second, To: 5 * time.Second, begin: (*Node).pause, end: (*Node).resume},
	{Kind: "pause leader", Leader: true, From: 2 * time.Second, To: 5 * time.Second, begin: (*Node).pause, end: (*Node).resume},
	// All nodes share the processors that a flood takes. bench overload counts the leases that it costs.
	{Kind: "flood", Long: true, From: 5 * time.Second, To: 10 * time.Second, begin: (*Node).flood, also: (*Node).others, end: (*Node).dismiss},
	{Kind: "isolate", From: time.Second, To: 6 * time.Second, begin: (*Node).isolate, end: (*Node).heal, network: true},
	{Kind: "isolate leader", Leader: true, From: 2 * time.Second, To: 6 * time.Second, begin: (*Node).isolate, end: (*Node).heal, network: true},
}

// Possible returns the faults that this cluster can have, and why it cannot have
// the others.
func (c *Cluster) Possible() (possible []Fault, skipped map[string]error) {
	skipped = map[string]error{}
	for _, f := range Faults {
		if f.network && c.net == nil {
			skipped[f.Kind] = c.NoNetwork
			continue
		}
		if f.guard && !c.site.Guarded {
			skipped[f.Kind] = errors.New("no program has a guard")
			continue
		}
		if f.command && !slices.Contains(c.Nodes[0].cfg.Recipes, "command") {
			skipped[f.Kind] = errors.New("no command runs a program")
			continue
		}
		possible = append(possible, f)
	}
	return possible, skipped
}

// Inflict lets n have the fault for that long, and records when, and whether it took effect. An
// error says that the cluster is no longer usable.
func (c *Cluster) Inflict(ctx context.Context, f Fault, n *Node, lasts time.Duration) error {
	// A node that has not caught up since the last fault still counts as down. A second fault would
	// leave no majority.
	if err := c.Ready(ctx); err != nil {
		return err
	}
	s, err := n.answer(ctx)
	if err != nil {
		return c.stuck(ctx, n.explain(err))
	}
	victims := []*Node{n}
	if f.All {
		victims = c.Nodes
	}
	o := c.rec.Call(history.Op{Kind: judge.Fault, Name: n.cfg.Process(), Item: f.Kind, Live: f.All || s.Leader == s.ID})
	o.Result = history.OK
	if f.also != nil {
		for _, other := range f.also(n) {
			o.Items = append(o.Items, other.cfg.Process())
		}
	}
	before := c.Term(ctx)
	errs := make(chan error)
	for _, n := range victims {
		go func() { errs <- f.begin(n) }()
	}
	for range victims {
		if err := <-errs; err != nil {
			o.Result, o.Error = history.No, err.Error()
		}
	}
	select {
	case <-time.After(lasts):
	case <-ctx.Done():
	}
	for _, n := range victims {
		if err := f.end(n); err != nil {
			return fmt.Errorf("end the fault %q of %s: %w", f.Kind, n.Name(), err)
		}
	}
	if now := c.Term(ctx); before != 0 && now > before { // else nobody could say
		o.N = int64(now - before)
	}
	c.rec.Return(o)
	return nil
}

// Term is the newest raft term that a node knows. Each election adds one.
func (c *Cluster) Term(ctx context.Context) (newest uint64) {
	for _, n := range c.Nodes {
		if s, err := n.status(ctx); err == nil {
			newest = max(newest, s.Etcd.Term)
		}
	}
	return newest
}

// crash ends the process, and nothing else. start starts the node again.
func (n *Node) crash() error {
	if !n.runs() {
		return n.explain(errors.New("the process was gone before"))
	}
	if !n.kill() {
		return errors.New("the process ended by itself")
	}
	return nil
}

// finish has the node stop in order, as a restart of its service does. It must
// succeed.
func (n *Node) finish() error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	err := n.process.end(ctx)
	if err != nil {
		n.c.rec.Note(history.Op{Kind: judge.NotRecovered, Name: n.cfg.Process(), Error: err.Error()})
	}
	return err
}

func (n *Node) pause() error { return n.stop() }

func (n *Node) resume() error { return n.cont() }

func (n *Node) stay() error { return nil }

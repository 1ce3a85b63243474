package rig

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/wire"
	"github.com/quorate/quorate/node"
	"golang.org/x/sys/unix"
)

// link is a fault of a node's links.
func link(kind string, from, to time.Duration, begin func(*Node) error) Fault {
	return Fault{Kind: kind, From: from, To: to, begin: begin, end: (*Node).heal, network: true}
}

func leader(f Fault) Fault {
	f.Leader = true
	return f
}

// costly is a fault that may cost other nodes their short leases. If the victim is the raft leader,
// their renewals do not reach it in time.
func costly(f Fault, whom func(*Node) []*Node) Fault {
	f.also = whom
	return f
}

func shows(f Fault, what func(*Node) error) Fault {
	f.shown, f.On = what, Voter // what the status tells is of voters
	return f
}

func (n *Node) heal() error {
	n.c.net.around(n.i, wire.Link{})
	return nil
}

// around makes all links of a node what l says, both ways, and checks that with datagrams over each
// link.
func around(l wire.Link, bit func(flow) bool) func(*Node) error {
	return func(n *Node) error {
		if err := n.flows(some); err != nil {
			return err
		}
		n.c.net.around(n.i, l)
		return n.flows(bit)
	}
}

// flows probes the links between n and each other node, both ways.
func (n *Node) flows(enough func(flow) bool) error {
	return n.each(func(from, to *Node) error { return n.c.net.probe(from.i, to.i, enough) })
}

// each calls f for the ways between n and each other node, all at once. In a fleet a few stand for
// all.
func (n *Node) each(f func(from, to *Node) error) error {
	errs := make(chan error)
	others := n.others()
	others = others[:min(len(others), 6)]
	for _, o := range others {
		go func() { errs <- f(n, o) }()
		go func() { errs <- f(o, n) }()
	}
	var all error
	for range 2 * len(others) {
		all = errors.Join(all, <-errs)
	}
	return all
}

func some(f flow) bool { return f.came > 0 }
func none(f flow) bool { return f.sent == 100 && f.came == 0 }

func losing(part float64) func(flow) bool {
	return func(f flow) bool {
		return f.came+f.missing >= 20 && float64(f.missing) >= part*float64(f.came+f.missing)
	}
}

func taking(least time.Duration) func(flow) bool {
	return func(f flow) bool { return f.came > 0 && f.took >= least }
}

// others are the nodes after n, in a ring.
func (n *Node) others() []*Node {
	all := n.c.Nodes
	return slices.Concat(all[n.i+1:], all[:n.i])
}

// next is the other end of a cut one way, which hears no leader if that is n.
func (n *Node) next() []*Node { return n.others()[:1] }

// cutOneWay swallows what n sends to one other node, and nothing else.
func (n *Node) cutOneWay() error {
	o := n.next()[0]
	if err := n.flows(some); err != nil {
		return err
	}
	n.c.net.wire.Set(n.i, o.i, wire.Link{Cut: true})
	return errors.Join(n.c.net.probe(n.i, o.i, none), n.c.net.probe(o.i, n.i, some))
}

// cutPort swallows what goes to and from one port, at n and at the others, while
// the other one works.
func cutPort(dead, alive uint16) func(*Node) error {
	return func(n *Node) error {
		if err := n.reached(dead, true); err != nil {
			return err
		}
		n.c.net.around(n.i, wire.Link{Ports: []uint16{dead}})
		return errors.Join(n.reached(dead, false), n.reached(alive, true))
	}
}

// reached demands that something answers at that port between n and each other
// node, both ways, or that nothing does.
func (n *Node) reached(port uint16, want bool) error {
	return n.each(func(from, to *Node) error {
		got, err := n.c.net.answers(from.i, to.i, port)
		if err == nil && got != want {
			err = fmt.Errorf("%s reaches port %d of %s: %t", from.Name(), port, to.Name(), got)
		}
		return err
	})
}

// corrupt flips bits. The receiving kernel finds wrong checksums, and drops what the switch has
// carried.
func (n *Node) corrupt() error {
	o := n.next()[0]
	before := n.c.net.wire.Count(n.i, o.i)
	if err := around(wire.Link{Corrupt: 0.05}, losing(0.02))(n); err != nil {
		return err
	}
	if after := n.c.net.wire.Count(n.i, o.i); after.Lost > before.Lost || after.Corrupted == before.Corrupted {
		return fmt.Errorf("the switch did %+v, and before %+v", after, before)
	}
	return nil
}

// reset ends connections of n again and again, but they can be reopened at once.
func (n *Node) reset() error {
	o := n.next()[0]
	if err := n.c.net.talk(n.i, o.i, func() { n.c.net.around(n.i, wire.Link{Reset: 0.01}) }); !errors.Is(err, unix.ECONNRESET) {
		return fmt.Errorf("a connection from %s to %s was not reset: %w", n.Name(), o.Name(), err)
	}
	return nil
}

// What a person must be able to see within showTime, at any node.
const showTime = 30 * time.Second // a third of that where nothing else runs

// leaderless: a voter that raft does not reach says so, and the others report that voter.
func (n *Node) leaderless() error {
	return n.show(func(s node.Status) bool {
		return slices.ContainsFunc(s.Problems, func(p node.Problem) bool { return p.Code == "no-quorum" })
	}, func(s node.Status) bool {
		return slices.ContainsFunc(s.Problems, func(p node.Problem) bool { return p.Code == "voter-cut-off" })
	})
}

// unheard: the others say that they do not hear of it by gossip.
func (n *Node) unheard() error {
	return n.show(func(s node.Status) bool { return s.Quorum }, func(s node.Status) bool {
		return slices.ContainsFunc(s.Members, func(m node.MemberStatus) bool { return m.Name == n.Name() && m.Gossip == "dead" && m.RPC == "ok" })
	})
}

// show waits until the status of n and of each other member is as expected. A node without a member
// asks only the leader.
func (n *Node) show(own, other func(node.Status) bool) error {
	for _, o := range n.others() {
		if err := o.says(func(s node.Status) bool { return !isMember(s) || other(s) }); err != nil {
			return err
		}
	}
	return n.says(own)
}

// says waits until the node's status is as expected.
func (n *Node) says(right func(node.Status) bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), showTime)
	defer cancel()
	for {
		s, err := n.status(ctx)
		if err == nil && right(s) {
			return nil
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("%s shows %+v, the problems %v (%v)", n.Name(), s.Members, s.Problems, err)
		}
	}
}

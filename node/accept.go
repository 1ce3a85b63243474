package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/pairing"
)

// AcceptOptions says what Accept may do. The zero value is the safe default.
type AcceptOptions struct {
	// GiveUpData lets a node accept a code although it has data. The node then uses the other
	// machine's data. Its old data is not deleted: it stays in DataDir, as [Pairing].Kept. If false,
	// Accept refuses on a node that has data.
	GiveUpData bool
}

// Accept makes this node join the inviter: the machine that created the code with [Node.Invite]. The
// argument code is [Invitation].Code or Link, as a person has typed it: case, spaces and dashes do
// not matter. With a code, Accept finds the inviter by a broadcast on this machine's networks; a
// link contains the inviter's address. Accept ends this node's own invitation, and waits for the
// inviter's [InviteOptions].Allow.
//
// Accept is for a node without Config.Join. It returns once the node has restarted in-process as a
// new node of the inviter's cluster. [Node.Ready] then waits until the node is usable. The
// program's recipe objects stay usable, but it loses its locks and everything else that it holds.
// After a crash the node is either unchanged or paired.
//
// A node that already belongs to the inviter's cluster gets only the secret, and keeps its data and
// locks. That brings back a machine that was off while the secret changed.
//
// If Accept is refused, the error wraps [ErrPairing], and its Problem says why, in words that suit
// end users. A mistyped code does not count as one of the five allowed guesses. A node whose cluster
// has other members must call [Node.Leave] first.
func (n *Node) Accept(ctx context.Context, code string, opts ...AcceptOptions) error {
	_, ports := n.pairedPorts()
	c, link, err := pairing.Parse(code, uint16(ports.RPC))
	if err != nil {
		return problem.Refuse(ErrPairing, "code-mistyped", "the code is mistyped", strings.TrimPrefix(err.Error(), pairing.ErrMistyped.Error()+": "),
			"compare it with what the other machine shows, and type it again")
	}
	end, err := n.beginPairing(ctx)
	if err != nil {
		return err
	}
	defer end()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.life, cancel)()
	own := n.pairer.invitation.Load()
	if own != nil && own.Code == c {
		return problem.Refuse(ErrPairing, "code-own", "this is the code of this machine", "a machine cannot join itself", "type it on the other machine")
	}
	was, q := n.setup(), pairing.Request{Name: n.cfg.Name}
	unable := n.mayMove(ctx, first(opts))
	if unable != nil && !was.paired {
		return unable
	} else if unable != nil {
		q.Only = was.file.Cluster
	}
	own.Withdraw() // otherwise two machines could accept each other's code, and both give up their data
	g, at, err := n.fetchGrant(ctx, c, link, q)
	switch {
	case n.life.Err() != nil:
		return context.Cause(n.life)
	case errors.Is(err, pairing.ErrOther) && unable != nil:
		return unable
	case err != nil:
		return notAccepted(ctx, err, link)
	}
	return n.useGrant(context.WithoutCancel(ctx), g, at, first(opts)) // the code is used up
}

// mayMove returns why this node may not go to another cluster.
func (n *Node) mayMove(ctx context.Context, o AcceptOptions) error {
	s := n.standing()
	if len(s.others) > 0 {
		return errBeside(s.others)
	}
	if !o.GiveUpData && s.member && n.hasKeys(ctx) {
		return problem.Refuse(ErrPairing, "pair-data", "this machine has data of its own", "the other machine's data would replace this data, which would be moved aside and kept",
			"to use the other machine's data, accept with --give-up-data; to use this machine's data, invite here and accept there")
	}
	return nil
}

func errBeside(others []string) error {
	return problem.Refuse(ErrPairing, "pair-beside", "this machine is in a cluster with "+strings.Join(others, ", "), "those machines depend on this machine's data or vote",
		"take it out first: peer leave; if they are permanently lost, peer status says how to go on without them")
}

// hasKeys reports whether the store has a key that would outlast the process. It also returns true if
// the store cannot be read.
func (n *Node) hasKeys(ctx context.Context) bool {
	m, _ := n.runner.current()
	if m == nil {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	r, err := m.Client().Get(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithKeysOnly(), clientv3.WithLimit(1000))
	if err != nil || r.More {
		return true
	}
	for _, kv := range r.Kvs {
		if strings.HasPrefix(string(kv.Key), membersKeys) {
			continue
		}
		// Read the key again: a keys-only read may not return the lease.
		if one, err := m.Client().Get(ctx, string(kv.Key)); err != nil || len(one.Kvs) > 0 && one.Kvs[0].Lease == 0 {
			return true
		}
	}
	return false
}

// fetchGrant finds the inviter, proves that this node knows the code, and returns the grant with the
// inviter's RPC address.
func (n *Node) fetchGrant(ctx context.Context, c pairing.Code, link netip.AddrPort, q pairing.Request) (pairing.Grant, netip.AddrPort, error) {
	f := pairing.NewFinder(c)
	var udp *net.UDPConn // the gossip port, which a firewall leaves open
	if cluster := n.cluster(); cluster != nil {
		udp = cluster.sockets.UDP
		n.pairer.finder.Store(f)
		defer n.pairer.finder.Store(nil)
	} else {
		s, release, err := n.openPorts()
		if err != nil {
			return pairing.Grant{}, link, err
		}
		var reading sync.WaitGroup
		defer reading.Wait()
		defer release()
		udp = s.UDP
		reading.Go(func() { f.Listen(udp) })
	}
	if link.IsValid() {
		g, err := pairing.Ask(ctx, link, c, q)
		return g, link, err
	}
	return f.Find(ctx, udp, n.neighbours(), q)
}

// neighbours returns the addresses at which Accept looks for an inviter.
func (n *Node) neighbours() []netip.AddrPort {
	switch _, ports := n.pairedPorts(); {
	case n.hook.PairedCall != nil:
		return n.hook.PairedCall()
	case n.hook.PairedListen != "":
		return nil
	default:
		return pairing.Neighbours(uint16(ports.Gossip))
	}
}

// notAccepted turns a failure to get the inviter's grant into an error for the user.
func notAccepted(ctx context.Context, err error, link netip.AddrPort) error {
	const again = "make a new code on the other machine: peer invite"
	switch {
	case errors.Is(err, ErrPairing):
		return err
	case ctx.Err() != nil:
		return fmt.Errorf("accept the code: %w", context.Cause(ctx))
	case errors.Is(err, pairing.ErrNobody) && link.IsValid():
		return problem.Refuse(ErrPairing, "code-unanswered", "no machine at "+link.String()+" has an open invitation", err.Error(), "check that the other machine is on, and that this one reaches its ports 4780 to 4782")
	case errors.Is(err, pairing.ErrNobody):
		return problem.Refuse(ErrPairing, "code-unanswered", "no machine on this network invites with that code", "the other machine has made a newer code, was restarted or is on another network, or the network blocks broadcasts",
			"check that the other machine still shows this code; if it does, use its link instead, which has its address")
	case errors.Is(err, pairing.ErrWrong):
		return problem.Refuse(ErrPairing, "code-wrong", "the code is wrong", "the machine that answers has a different code; five wrong codes end its invitation", "compare it with what the other machine shows, and type it again")
	case errors.Is(err, pairing.ErrOver):
		return problem.Refuse(ErrPairing, "code-over", "the invitation is over", "a code works only once, and expires after ten minutes or five wrong guesses", again)
	case errors.Is(err, pairing.ErrDenied):
		return problem.Refuse(ErrPairing, "code-denied", "this machine was not allowed in", "the answer on the other machine was no", again)
	case errors.Is(err, pairing.ErrVersion):
		return problem.Refuse(ErrPairing, "pair-version", "the other machine uses a pairing protocol that this one does not know", "it has a newer version", "update this machine")
	}
	return problem.Refuse(ErrPairing, "pair-broken", "the other machine did not finish the pairing", err.Error(), again)
}

// useGrant writes paired.json, and restarts the node in-process.
func (n *Node) useGrant(ctx context.Context, g pairing.Grant, at netip.AddrPort, o AcceptOptions) error {
	_, ports := n.pairedPorts()
	addrs := []netip.AddrPort{netip.AddrPortFrom(at.Addr(), uint16(ports.Gossip))} // the inviter may not know its own address yet
	for _, text := range g.Join {
		if a, err := netip.ParseAddrPort(text); err == nil {
			addrs = append(addrs, a)
		}
	}
	p := n.setup().file
	same := p.Cluster == g.Cluster // cluster names are random, and do not change in a take-over
	p.Cluster, p.Secret, p.Trust, p.Join, p.With = g.Cluster, g.Secret, g.Trust, joinOf(addrs), g.Name
	if err := p.check(); err != nil {
		return notAccepted(ctx, fmt.Errorf("the data that it has sent cannot be used: %w", err), at)
	}
	r := renewal{why: "it has accepted the code of " + g.Name, change: func(context.Context) error { return p.write(n.dir) }}
	if !same {
		r.endHeld = true
		r.check = func() error { // the inviter's Allow may have taken minutes
			p.Anew, p.Own = true, n.standing().own
			return n.mayMove(ctx, o)
		}
		r.undo = func() error { return n.orderUnpair(unpairAside) }
	}
	if err := n.renew(ctx, r); err != nil {
		return err
	}
	n.events.add(Event{Type: "paired", Name: g.Name, Text: "this node is paired with " + g.Name})
	if c := n.cluster(); c != nil && c.member.State().Left {
		return n.Join(ctx)
	}
	return nil
}

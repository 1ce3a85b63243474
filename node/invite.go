package node

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/node/internal/pairing"
)

// InviteOptions says whom an invitation lets in. The zero value lets in the first machine that has the
// code.
type InviteOptions struct {
	// Allow, if set, is asked before a machine that has the code gets anything. Show the applicant, and
	// let a person decide: a stranger who has seen the code could use it first. Allow is called at most
	// once, on another goroutine, and must return when ctx ends. If it returns false, the invitation is
	// over.
	Allow func(ctx context.Context, who Applicant) bool
}

// Invite returns a code with which one other machine joins this one: see [Node.Accept]. The code works
// once, and for ten minutes; five wrong guesses cancel it. A new invitation cancels the previous one,
// and so does the end of the process. [Node.Pairing] shows the invitation's state. ctx bounds only the
// call.
//
// Invite is for a node without Config.Join. The first call makes the node a cluster of one, with a new
// secret in DataDir/paired.json, and opens the ports 4780 to 4782. The node's keys and locks stay, and
// calls wait for about a second. Certificates that it has made for applications must be made again.
// With two machines, one votes and the other keeps a copy of the data. With three machines, all vote.
// Any paired machine can invite another machine.
//
// If the node cannot be paired, the error wraps [ErrPairing].
func (n *Node) Invite(ctx context.Context, opts ...InviteOptions) (Invitation, error) {
	end, err := n.beginPairing(ctx)
	if err != nil {
		return Invitation{}, err
	}
	defer end()
	if !n.setup().paired {
		if err := n.becomePaired(ctx); err != nil {
			return Invitation{}, err
		}
	}
	terms := pairing.Terms{Grant: n.grant, Tell: n.tellApplicant}
	if allow := first(opts).Allow; allow != nil {
		terms.Allow = func(ctx context.Context, who pairing.Caller) bool { return allow(ctx, applicant(who)) }
	}
	i, err := pairing.Invite(terms)
	if err != nil {
		return Invitation{}, fmt.Errorf("invite: %w", err)
	}
	n.pairer.invitation.Swap(i).Withdraw()
	n.events.add(Event{Type: "invited", Text: "one machine may join with a code, for ten minutes"})
	return n.show(i), nil
}

// becomePaired makes a single node a cluster of one. The secret is new, because machines that were
// made from one image may all have the same single-node secret.
func (n *Node) becomePaired(ctx context.Context) error {
	p := paired{Cluster: "paired-" + strings.ToLower(rand.Text()[:12]), Secret: NewSecret()}
	return n.renew(ctx, renewal{
		why: "it invites another machine",
		check: func() error {
			_, release, err := n.openPorts()
			if err == nil {
				release()
			}
			return err
		},
		change: func(context.Context) error { return p.write(n.dir) },
		undo: func() error {
			p.Unpair = unpairBack
			return p.write(n.dir)
		},
	})
}

// grant returns what another machine needs to join. While the secret changes, that is both secrets.
func (n *Node) grant() (pairing.Grant, error) {
	s := n.setup()
	if !s.paired || s.cluster == nil {
		return pairing.Grant{}, errors.New("this node is not paired")
	}
	at := []netip.AddrPort{s.cluster.own.Gossip}
	for _, x := range s.cluster.driver.Status().Nodes {
		if !x.Foreign && (x.Gossip || x.RPC) {
			at = append(at, x.Founder.Gossip)
		}
	}
	return pairing.Grant{Name: n.cfg.Name, Cluster: s.file.Cluster, Secret: s.file.Secret, Trust: s.file.Trust, Join: joinOf(at)}, nil
}

// joinMost is the maximum number of addresses in paired.json. The node learns the remaining ones by
// gossip.
const joinMost = 8

// joinOf returns the addresses that other machines can use, each once.
func joinOf(at []netip.AddrPort) (join []string) {
	for _, a := range at {
		if rules.Reachable(a) && !slices.Contains(join, a.String()) && len(join) < joinMost {
			join = append(join, a.String())
		}
	}
	return join
}

// tellApplicant logs who has tried a code, and with what result.
func (n *Node) tellApplicant(who pairing.Caller, state string) {
	name := fmt.Sprintf("%q at %s", who.Name, who.Addr)
	e := Event{Type: "invitation_refused", Name: who.Name, Text: name + " has tried a wrong code"}
	switch state {
	case pairing.Used:
		e.Type, e.Text = "invitation_used", name+" has used the code, and has the cluster's secret"
		n.log.Info(e.Text)
		n.events.add(e)
		n.faceApplicant(who)
		return
	case pairing.Denied:
		e.Text = name + " had the code, and was not allowed in"
	case pairing.Void:
		e.Text += "; after five wrong codes the invitation is void"
	}
	n.log.Warn(e.Text)
	n.events.add(e)
}

// faceApplicant corrects the advertised address of a machine with several networks. While the node
// was alone, it could only guess which address to advertise. If the first applicant reached it at
// another address, the node restarts in-process with that address.
func (n *Node) faceApplicant(who pairing.Caller) {
	s := n.setup()
	other := netip.AddrPortFrom(who.Addr, s.cluster.own.Gossip.Port())
	if who.Local == s.cluster.own.Gossip.Addr() || !rules.Reachable(other) || len(s.cluster.member.State().Peers) > 0 || !n.standing().own {
		return
	}
	n.renewLater(renewal{why: "the other machine reaches it at " + who.Local.String(), change: func(context.Context) error {
		p, err := readPaired(n.dir)
		if p == nil {
			return err
		}
		p.Join = []string{other.String()} // the node advertises the local address from which it reaches the applicant
		return p.write(n.dir)
	}}, nil)
}

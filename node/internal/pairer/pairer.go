// Package pairer pairs and unpairs a running node. One machine shows a code, and an operator enters it on another. The
// two then share a cluster and its secret. Package pairing implements the protocol. The cluster and the secret are
// saved in paired.json, which package core reads at each start.
package pairer

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"sync/atomic"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/osdep"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/address"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/pairing"
)

// ErrPairing is node.ErrPairing.
var ErrPairing = errors.New("node: pairing refused")

// Node is what a Pairer needs of the core.
type Node interface {
	Status() diagnosis.Status
	Member() *embed.Member
	CheckFilesMounted() error
	Change(context.Context, env.Change) error
	ChangeAsync(env.Change, func(error))
}

// A Pairer is a node's part of pairing. It survives in-process restarts. Package node documents the calls.
type Pairer struct {
	*env.Env
	Node
	join       func(context.Context) error
	calls      wait.Mutex // held by Invite, Accept and Unpair, which wait for operators and so must not block a Change
	invitation atomic.Pointer[pairing.Invitation]
	finder     atomic.Pointer[pairing.Finder] // set while Accept looks for an inviter
}

// New returns the Pairer of a node. join brings the node back if it has left its cluster.
func New(e *env.Env, n Node, join func(context.Context) error) *Pairer {
	return &Pairer{Env: e, Node: n, join: join, calls: wait.NewMutex()}
}

// Invitation returns this process's most recent invitation, or nil.
func (pr *Pairer) Invitation() *pairing.Invitation { return pr.invitation.Load() }

// hasStaticCluster reports whether the configuration determines the node's cluster.
func (pr *Pairer) hasStaticCluster() bool {
	s := pr.Setup()
	return len(s.Config.Join) > 0 && !s.Paired
}

// beginPairing refuses a node that cannot be paired, and waits until no other pairing call is running.
func (pr *Pairer) beginPairing(ctx context.Context) (unlock func(), err error) {
	switch {
	case osdep.Windows:
		return nil, problem.RefuseCause(ErrPairing, errors.ErrUnsupported, "pair-config", "a node on Windows cannot be paired",
			osdep.NoMemberWhy, `use WSL 2, or join a cluster of other machines with "Client" set`)
	case pr.hasStaticCluster():
		return nil, problem.Refuse(ErrPairing, "pair-config", "this node cannot be paired by a code",
			"its configuration has Join, and says which cluster it is in",
			"give the other machine the same configuration and secret")
	case pr.Config().OwnTLS != nil:
		return nil, problem.Refuse(ErrPairing, "pair-config", "this node cannot be paired by a code",
			"it has certificates of your own, but pairing uses certificates that are derived from the secret",
			"remove TLS, or set Cluster, Join and Secret on all machines")
	case pr.Temporary:
		return nil, problem.Refuse(ErrPairing, "pair-config", "this node cannot be paired by a code",
			"its data directory is temporary, so it would forget the others", "set DataDir")
	case pr.Starting():
		return nil, env.StartingError(ErrPairing)
	case pr.Ctx.Err() != nil:
		return nil, context.Cause(pr.Ctx)
	}
	ctx, cancel := pr.WithLifetime(ctx)
	defer cancel()
	if unlock, err = pr.calls.Lock(ctx, "another pairing of this node"); err != nil {
		return nil, cmp.Or(context.Cause(pr.Ctx), err)
	}
	return unlock, nil
}

// pairedPorts returns where this node listens once it is paired.
func (pr *Pairer) pairedPorts() (netip.Addr, rules.Ports) {
	return address.Listen(pr.Hook.PairedListen, nil), env.PortsAt(pr.Hook.PairedPort)
}

// openPorts opens, on a single node, the ports that it will use once it is paired. So if a port is
// taken, the node can refuse before it has changed anything or used up a code.
func (pr *Pairer) openPorts() (_ *bootstrap.Sockets, release func(), err error) {
	listen, ports := pr.pairedPorts()
	for _, m := range pr.Status().Members {
		if m.PeerURL == address.PeerURL(ports.Raft) { // a node that was paired before still has that port
			ports.Raft = 0
		}
	}
	s, err := bootstrap.Bind(listen, ports, rules.Ports{})
	if p, ok := errors.AsType[*problem.Error](err); ok {
		return nil, nil, problem.RefuseCause(ErrPairing, err, "pair-port", p.What, p.Why,
			"stop the program that uses the port: paired machines use 4780 to 4782")
	}
	if err != nil {
		return nil, nil, err
	}
	return s, func() { s.TCP.Close(); s.UDP.Close(); s.RPC.Close() }, nil
}

// Serve handles a pairing connection. Such connections arrive at the RPC port.
func (pr *Pairer) Serve(c net.Conn) { pr.invitation.Load().Serve(c) }

// HandlePacket reports whether a packet at the gossip port is for pairing, and handles it if so.
func (pr *Pairer) HandlePacket(s *bootstrap.Sockets, packet []byte, from netip.AddrPort) bool {
	if !pairing.IsPacket(packet) {
		return false
	}
	pr.finder.Load().HandlePacket(packet, from)
	if answer := pr.invitation.Load().Respond(packet, uint16(s.Ports.RPC)); answer != nil {
		s.UDP.WriteToUDPAddrPort(answer, from) // after an error the other side retries
	}
	return true
}

// A membership describes what leaving its cluster would mean for a node.
type membership struct {
	member     bool     // the node has data, or has begun to replicate the cluster's data
	voter      bool     // also true if the role is unknown
	others     []string // the names of the other members
	standalone bool     // the node began as a single node and is the only member, so it can run alone on its data
}

func (pr *Pairer) membership() membership {
	c := pr.Cluster()
	if c == nil {
		return membership{member: true, voter: true, standalone: true}
	}
	state := c.Member.State()
	s := membership{member: state.Started || state.Member}
	if !s.member {
		return s
	}
	m := pr.Member()
	s.voter = true
	for _, x := range pr.Status().Members {
		switch {
		case x.Self:
			s.voter = x.Role != "learner"
		case x.Role != "" || m == nil: // without a member, the list is not known
			s.others = append(s.others, diagnosis.DisplayName(x))
		}
	}
	soleMember := m != nil && len(s.others) == 0 && state.Member
	beganAlone := state.RaftID == 0 && state.Pledge == nil
	s.standalone = soleMember && beganAlone
	return s
}

package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/pairing"
)

var (
	// ErrPairing: Invite, Accept or Unpair was refused, and the node is unchanged.
	// Why: the code is mistyped, wrong or expired; no machine answers to it; or this machine has data or is not alone.
	// Do: what the text says; `peer invite` on the other machine makes a new code.
	ErrPairing = errors.New("node: pairing refused")
)

// Pairing is the node's pairing state, for display in a user interface.
type Pairing struct {
	Paired     bool       `json:"paired"`              // this node has made an invitation or accepted a code
	With       string     `json:"with,omitempty"`      // the name of the node whose code it has accepted last
	Kept       string     `json:"kept,omitempty"`      // the directory in DataDir with the data that Accept gave up
	Invitation Invitation `json:"invitation,omitzero"` // this process's most recent invitation; zero if there was none
}

// An Invitation lets one other machine in. Code and Link are empty unless State is "open". Show them
// only to people who may have all data of the cluster.
type Invitation struct {
	Code string    `json:"code,omitempty"` // such as K7QF-2M9X-P4TD, for a machine on the same network
	Link string    `json:"link,omitempty"` // the code with this machine's address, for a QR code or another network
	Ends time.Time `json:"ends"`           // by this machine's clock; setting the clock does not change how long it lasts

	// State is "open"; "asking" while InviteOptions.Allow decides; or why it is over: "used", "denied",
	// "expired", "void" after five wrong codes, or "withdrawn".
	State string      `json:"state"`
	By    Applicant   `json:"by,omitzero"`     // the machine that knew the code
	Wrong []Applicant `json:"wrong,omitempty"` // the machines that tried a wrong code
}

// An Applicant is a machine that has tried a code.
type Applicant struct {
	Name    string `json:"name"`    // the name that the machine claims, not verified; printable, at most 64 characters
	Address string `json:"address"` // the IP address from which it came
}

func applicant(c pairing.Caller) Applicant { return Applicant{Name: c.Name, Address: c.Addr.String()} }

// pairer is the node's part of pairing. It outlasts renewals.
type pairer struct {
	turn       chan struct{} // a lock for Invite, Accept and Unpair, as a channel of capacity 1
	invitation atomic.Pointer[pairing.Invitation]
	finder     atomic.Pointer[pairing.Finder] // set while Accept looks for an inviter
}

// Pairing returns whether this node is paired, and the state of its last invitation. It never blocks.
func (n *Node) Pairing() Pairing {
	s := n.setup()
	return Pairing{Paired: s.paired, With: s.file.With, Kept: s.file.Kept, Invitation: n.show(n.pairer.invitation.Load())}
}

func (n *Node) show(i *pairing.Invitation) Invitation {
	if i == nil {
		return Invitation{}
	}
	state, by, wrong := i.State()
	shown := Invitation{Ends: i.Ends.Round(0), State: state}
	if by.Addr.IsValid() {
		shown.By = applicant(by)
	}
	for _, w := range wrong {
		shown.Wrong = append(shown.Wrong, applicant(w))
	}
	if c := n.cluster(); state == pairing.Open && c != nil {
		shown.Code, shown.Link = i.Code.Text(), i.Code.Link(c.own.RPC)
	}
	return shown
}

// beginPairing refuses a node that cannot be paired, and waits until no other pairing call is running.
func (n *Node) beginPairing(ctx context.Context) (end func(), err error) {
	switch {
	case len(n.cfg.Join) > 0:
		return nil, problem.Refuse(ErrPairing, "pair-config", "this node cannot be paired by a code", "its configuration has Join, and says which cluster it is in",
			"give the other machine the same configuration and secret")
	case !n.cfg.TLS.isZero():
		return nil, problem.Refuse(ErrPairing, "pair-config", "this node cannot be paired by a code", "it has certificates of your own, but pairing uses certificates that are derived from the secret",
			"drop TLS, or set Cluster, Join and Secret on all machines")
	case n.temporary:
		return nil, problem.Refuse(ErrPairing, "pair-config", "this node cannot be paired by a code", "its data directory is temporary, so it would forget the others", "set DataDir")
	case n.phase.Load() == Starting:
		return nil, problem.Refuse(ErrPairing, "starting", "the node is still starting", "it reads its data", "wait for it: peer wait-ready")
	case n.life.Err() != nil:
		return nil, context.Cause(n.life)
	}
	select {
	case n.pairer.turn <- struct{}{}:
		return func() { <-n.pairer.turn }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for another pairing of this node: %w", context.Cause(ctx))
	case <-n.life.Done():
		return nil, context.Cause(n.life)
	}
}

// pairedPorts returns where this node listens once it is paired.
func (n *Node) pairedPorts() (netip.Addr, bootstrap.Ports) {
	cfg := Config{BasePort: n.hook.PairedPort}
	return listenAddr(n.hook.PairedListen, nil), cfg.ports()
}

// openPorts opens, on a single node, the ports that it will use once it is paired. So if a port is
// taken, the node can refuse before it has changed anything or used up a code.
func (n *Node) openPorts() (_ *bootstrap.Sockets, release func(), err error) {
	listen, ports := n.pairedPorts()
	for _, m := range n.Status().Members {
		if m.PeerURL == peerURL(ports.Raft) { // a node that was paired before still has that port
			ports.Raft = 0
		}
	}
	s, err := bootstrap.Bind(listen, ports, bootstrap.Ports{})
	if p := (*Error)(nil); errors.As(err, &p) {
		return nil, nil, problem.RefuseCause(ErrPairing, err, "pair-port", p.What, p.Why, "stop the program that uses the port: paired machines use 4780 to 4782")
	}
	if err != nil {
		return nil, nil, err
	}
	return s, func() { s.TCP.Close(); s.UDP.Close(); s.RPC.Close() }, nil
}

// servePairing handles a pairing connection. Such connections arrive at the RPC port.
func (n *Node) servePairing(c net.Conn) { n.pairer.invitation.Load().Serve(c) }

// pairingPacket handles a packet at the gossip port if it is for pairing, and reports whether it was a
// pairing packet.
func (n *Node) pairingPacket(s *bootstrap.Sockets, packet []byte, from netip.AddrPort) bool {
	if !pairing.IsPacket(packet) {
		return false
	}
	n.pairer.finder.Load().Hear(packet, from)
	if answer := n.pairer.invitation.Load().Answer(packet, uint16(s.Ports.RPC)); answer != nil {
		s.UDP.WriteToUDPAddrPort(answer, from) // an error does no harm: the other side asks again
	}
	return true
}

// A standing says what leaving its cluster would mean for a node.
type standing struct {
	member bool     // the node has data, or has begun to copy the cluster's data
	votes  bool     // the node has a vote, or its role is not known
	others []string // the names of the other members
	own    bool     // the node began as a single node and is the only member, so it can run alone on its data
}

func (n *Node) standing() standing {
	c := n.cluster()
	if c == nil {
		return standing{member: true, votes: true, own: true}
	}
	state := c.member.State()
	s := standing{member: state.Started || state.Member}
	if !s.member {
		return s
	}
	m, _ := n.runner.current()
	s.votes = true
	for _, x := range n.Status().Members {
		switch {
		case x.Self:
			s.votes = x.Role != "learner"
		case x.Role != "" || m == nil: // without a member, the list is not known
			s.others = append(s.others, called(x))
		}
	}
	s.own = m != nil && len(s.others) == 0 && state.Member && state.RaftID == 0 && state.Pledge == nil
	return s
}

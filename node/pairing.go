package node

import (
	"context"
	"time"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/node/internal/pairing"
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

func applicantOf(c pairing.Caller) Applicant {
	return Applicant{Name: c.Name, Address: c.Addr.String()}
}

// Pairing returns whether this node is paired, and the state of its last invitation. It never blocks.
func (n *Node) Pairing() Pairing {
	s := n.core.Setup()
	return Pairing{Paired: s.Paired, With: s.File.With, Kept: s.File.Retained, Invitation: n.invitationOf(n.pairer.Invitation())}
}

func (n *Node) invitationOf(i *pairing.Invitation) Invitation {
	if i == nil {
		return Invitation{}
	}
	state, by, wrong := i.State()
	shown := Invitation{Ends: i.Expires.Round(0), State: state}
	if by.Addr.IsValid() {
		shown.By = applicantOf(by)
	}
	for _, w := range wrong {
		shown.Wrong = append(shown.Wrong, applicantOf(w))
	}
	if c := n.core.Cluster(); state == pairing.Open && c != nil {
		shown.Code, shown.Link = i.Code.Text(), i.Code.Link(c.Own.RPC)
	}
	return shown
}

// InviteOptions specifies whom an invitation lets in. The zero value lets in the first machine that has the
// code.
type InviteOptions struct {
	// Allow, if set, is called before a machine that has the code gets anything. Show the applicant, and
	// let an operator decide: a stranger who has seen the code could use it first. Allow is called at most
	// once, on another goroutine, and must return when ctx is done. If it returns false, the invitation is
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
// With two machines, one votes and the other is a learner. With three machines, all vote.
// Any paired machine can invite another machine.
//
// If the node cannot be paired, the error wraps [ErrPairing].
func (n *Node) Invite(ctx context.Context, opts ...InviteOptions) (Invitation, error) {
	observe.WarnExtraOptions(opts, n.warn)
	var allow func(context.Context, pairing.Caller) bool
	if approve := first(opts).Allow; approve != nil {
		allow = func(ctx context.Context, who pairing.Caller) bool { return approve(ctx, applicantOf(who)) }
	}
	i, err := n.pairer.Invite(ctx, allow)
	return n.invitationOf(i), n.core.Audit.BeginChange(ctx, "invite", "")(err)
}

// AcceptOptions specifies what Accept may do. The zero value is the safe default.
type AcceptOptions struct {
	// GiveUpData lets a node accept a code although it has data. The node then uses the other
	// machine's data. Its old data is not deleted: it stays in DataDir, as [Pairing].Retained. If false,
	// Accept refuses on a node that has data.
	GiveUpData bool
}

// Accept makes this node join the inviter: the machine that created the code with [Node.Invite]. code
// is [Invitation].Code or Link, as an operator has typed it: case, spaces and dashes do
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
// locks. That brings back a machine that was off while the secret changed. Accept refuses a secret
// that this machine has given up.
//
// If Accept is refused, the error wraps [ErrPairing], and its Problem reports why, in words that suit
// end users. A mistyped code does not count as one of the five allowed guesses. A node whose cluster
// has other members must call [Node.Leave] first.
func (n *Node) Accept(ctx context.Context, code string, opts ...AcceptOptions) error {
	observe.WarnExtraOptions(opts, n.warn)
	return n.core.Audit.BeginChange(ctx, "accept", "")(n.pairer.Accept(ctx, code, first(opts).GiveUpData))
}

// Unpair makes a paired node a single node again, and closes its ports. A node that has accepted a
// code gets back the data that it had before; its copy of the cluster's data is retained in DataDir, and
// the program loses what it holds. A node that made the invitation, and is now the only member,
// keeps its data and locks. Unpair does nothing for a single node.
//
// The error wraps [ErrPairing] if other members depend on this node: call [Node.Leave] first. A
// node without a vote may unpair while it knows no leader, for example when the inviter has died.
// Unpair is also refused if this node has the only copy of data that it got from others.
//
// The cluster's secret stays as it is. Change it if this machine is no longer trusted.
func (n *Node) Unpair(ctx context.Context) error {
	return n.core.Audit.BeginChange(ctx, "unpair", "")(n.pairer.Unpair(ctx))
}

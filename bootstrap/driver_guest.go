package bootstrap

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/quorate/quorate/bootstrap/rules"
)

// A guest is a node that has no member, because its cluster needs no more members. The members of other
// nodes serve the guest. If all nodes asked each other, a thousand guests would send a million requests
// in each round. So members and machines of the join list ask only each other and a few guests. One of
// these guests can then become a member when the cluster needs one. A guest asks only the leader's node.

// guestsAsked is how many guests a node asks in each round. That is enough to replace any lost member
// soon.
const guestsAsked = 6

// circle splits the peers in gossip into those that this node asks, and the IDs of the guests that it
// does not ask.
func (d *Driver) circle() (asked []Peer, others map[string]bool) {
	var spare []Peer
	others = map[string]bool{}
	for _, p := range d.peers() {
		switch {
		case !p.Alive && !p.Foreign:
		case d.spare(p):
			spare = append(spare, p)
		default:
			asked = append(asked, p)
		}
	}
	// Sort, so that all nodes choose the same guests.
	slices.SortFunc(spare, func(a, b Peer) int {
		return cmp.Or(cmp.Compare(d.unfit(a), d.unfit(b)), strings.Compare(a.ID, b.ID))
	})
	few := min(len(spare), guestsAsked)
	if !d.bound() && few == guestsAsked && spare[few-1].ID < d.state.ID {
		few = 0 // this node is not one of the chosen guests
	}
	for _, p := range spare[few:] {
		others[p.ID] = true
	}
	return append(asked, spare[:few]...), others
}

// crowd returns the size of the crowd if this node belongs to it, and 0 otherwise. The crowd is the nodes
// that are neither members nor on the join list, and are not among the few guests that are asked. No
// decision of the cluster waits for such a node.
func (d *Driver) crowd() int {
	if d.bound() || d.state.Pledge != nil {
		return 0
	}
	asked, others := d.circle()
	if slices.ContainsFunc(asked, d.spare) || len(others) == 0 {
		return 0
	}
	return len(others) + 1
}

// spare reports whether the node is not a member, not a founder, and not on the join list.
func (d *Driver) spare(p Peer) bool {
	return !p.Foreign && p.Member == "" && !slices.Contains(d.cfg.Seeds, p.Gossip) && !d.founder(p.ID) && !d.listedByName(p.ID)
}

// unfit ranks guests as candidates for membership; lower is better. A guest that was admitted before and
// lost its member may fail again. A guest that has left or is blocked cannot join.
func (d *Driver) unfit(p Peer) int {
	n := d.nodes[p.ID]
	switch {
	case p.Phase == "left" || p.Phase == "blocked":
		return 2
	case n != nil && n.answer != nil && n.answer.RaftID != 0:
		return 1
	}
	return 0
}

func (d *Driver) founder(id string) bool {
	if d.state.Pledge == nil {
		return false
	}
	_, on := d.state.Pledge.Founder(id)
	return on
}

// listedByName reports whether the node claims one of the host names on the join list.
func (d *Driver) listedByName(id string) bool {
	n := d.nodes[id]
	return n != nil && n.answer != nil && n.answer.Is != ""
}

// bound tells whether this node is a member, or a machine of the join list.
func (d *Driver) bound() bool {
	return d.state.Member || d.state.Started || d.cfg.Own.Is != "" || slices.Contains(d.cfg.Seeds, d.cfg.Own.Advertise.Gossip)
}

// guest reports whether the cluster needs no member on this node, according to the last answer of the
// leader's node.
func (d *Driver) guest() bool {
	return d.plan.Kind == Join && !d.state.Started && len(d.plan.Waiting) > 0 && d.plan.Waiting[0].Code == "copy-taken"
}

func (d *Driver) phase() string {
	if d.guest() {
		return Served
	}
	return phaseOf(d.state, d.plan.Kind)
}

// host returns the address of a guest's host: the leader's node, which is the only node that the guest
// asks. If that node does not answer or no longer leads, the guest asks like any other node.
func (d *Driver) host() (netip.AddrPort, bool) {
	if !d.guest() {
		return netip.AddrPort{}, false
	}
	var best *nodeMemory
	for _, n := range d.nodes {
		if a := n.answer; a != nil && a.Runs != 0 && a.Leader == a.Runs && (best == nil || a.Term > best.answer.Term) {
			best = n
		}
	}
	if best == nil {
		return netip.AddrPort{}, false
	}
	m := d.addrs[best.addr]
	return best.addr, m != nil && m.bad == 0
}

// nextHost is host at the start of a round. If the last host has failed, it returns the next leader's node
// once, so that a thousand guests need not ask all members.
func (d *Driver) nextHost() (netip.AddrPort, bool) {
	was := d.hostedAt
	d.hostedAt = netip.AddrPort{}
	if at, ok := d.host(); ok {
		d.hostedAt = at
		return at, true
	}
	if !was.IsValid() || d.cfg.NextLeader == nil {
		return netip.AddrPort{}, false
	}
	return d.cfg.NextLeader(d.ctx, was)
}

// from returns how this node identifies itself in requests. A guest stays anonymous if gossip shows that
// the leader's node is alive. A node of the crowd (see crowd) also stays anonymous while it looks for the
// leader. Otherwise each of a thousand guests would wake the members and make them send a request back.
func (d *Driver) from() Caller {
	if a, ok := d.host(); ok && slices.ContainsFunc(d.peers(), func(p Peer) bool { return p.Alive && p.RPC == a }) {
		return Caller{}
	}
	if d.crowd() > 0 && slices.ContainsFunc(d.peers(), func(p Peer) bool { return p.Alive && p.Member != "" }) {
		return Caller{}
	}
	return Caller{ID: d.state.ID, Boot: d.state.Boot, RPC: d.cfg.Own.Advertise.RPC, News: d.news.Load()}
}

// gossiped returns a summary of what gossip says about the nodes that are asked. News from gossip starts
// a round only if this summary changes. On a guest the summary is empty, so that news does not make a
// thousand guests send requests at the same moment.
func (d *Driver) gossiped() string {
	if _, ok := d.host(); ok {
		return ""
	}
	asked, _ := d.circle()
	var b strings.Builder
	for _, p := range asked {
		fmt.Fprintln(&b, p.ID, p.Boot, p.RPC, p.Alive, p.Phase, p.Member)
	}
	return b.String()
}

// Served is the phase of a node that has no member because the cluster needs no more members. The members
// of other nodes serve such a node.
const Served = "served"

// phaseOf returns the name of a node's phase, for gossip and for operators.
func phaseOf(s State, k rules.Kind) string {
	switch {
	case k == Blocked:
		return "blocked"
	case s.Member:
		return "member"
	case s.Left && !s.Started:
		return "left"
	case k == Join, s.Home != (Hash{}):
		return "joining"
	case s.Started:
		return "started"
	case s.Pledge != nil:
		return "pledged"
	}
	return "waiting"
}

package bootstrap

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// A guest is a node for which its cluster has no place: the members of other nodes serve
// it. If all nodes asked each other, a thousand guests would ask a million questions in
// each round. So members and machines of the join list ask only each other and a few
// guests. One of these guests can then take a free place. A guest asks only the node whose
// member leads.

// guestsAsked is how many guests are asked. It is enough to fill each free place soon.
const guestsAsked = 6

// circle returns what gossip shows of the nodes that this one asks, and the IDs of all others.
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
	// All nodes choose the same ones.
	slices.SortFunc(spare, func(a, b Peer) int {
		return cmp.Or(cmp.Compare(d.unfit(a), d.unfit(b)), strings.Compare(a.ID, b.ID))
	})
	few := min(len(spare), guestsAsked)
	if !d.bound() && few == guestsAsked && spare[few-1].ID < d.state.ID {
		few = 0 // this node is not among the few
	}
	for _, p := range spare[few:] {
		others[p.ID] = true
	}
	return append(asked, spare[:few]...), others
}

// crowd returns the number of machines without a place, if this node is one of them and is not
// among the few that are asked. Otherwise it returns 0. No decision of the cluster waits for such a node.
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

// spare tells whether the node has no place in the cluster or on the join list.
func (d *Driver) spare(p Peer) bool {
	return !p.Foreign && p.Member == "" && !slices.Contains(d.cfg.Seeds, p.Gossip) && !d.founder(p.ID) && !d.listedByName(p.ID)
}

// unfit ranks guests for a free place; lower is better. A guest that lost a place before may fail
// again. A guest that has left or is blocked cannot join.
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

// listedByName tells whether the node said that it is a host name of the join list.
func (d *Driver) listedByName(id string) bool {
	n := d.nodes[id]
	return n != nil && n.answer != nil && n.answer.Is != ""
}

// bound tells whether this node is a member, or a machine of the join list.
func (d *Driver) bound() bool {
	return d.state.Member || d.state.Started || d.cfg.Own.Is != "" || slices.Contains(d.cfg.Seeds, d.cfg.Own.Advertise.Gossip)
}

// guest tells whether the cluster has no place for this node, according to the last answer
// of the leader's node.
func (d *Driver) guest() bool {
	return d.plan.Kind == Join && !d.state.Started && len(d.plan.Waiting) > 0 && d.plan.Waiting[0].Code == "copy-taken"
}

func (d *Driver) phase() string {
	if d.guest() {
		return Served
	}
	return phaseOf(d.state, d.plan.Kind)
}

// host returns the address of the only node that a guest asks. If that node does not answer
// or no longer leads, the guest asks like any other node.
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

// from returns how this node identifies itself in requests. A guest stays anonymous if
// gossip shows its host alive, and so does the crowd while it looks for the leader. Otherwise the
// members would wake up and ask back for each of a thousand guests.
func (d *Driver) from() Caller {
	if a, ok := d.host(); ok && slices.ContainsFunc(d.peers(), func(p Peer) bool { return p.Alive && p.RPC == a }) {
		return Caller{}
	}
	if d.crowd() > 0 && slices.ContainsFunc(d.peers(), func(p Peer) bool { return p.Alive && p.Member != "" }) {
		return Caller{}
	}
	return Caller{ID: d.state.ID, Boot: d.state.Boot, RPC: d.cfg.Own.Advertise.RPC, News: d.news.Load()}
}

// gossiped returns what gossip says about the nodes that are asked. Only a change of this text
// starts a round. On a guest the text is empty, or a thousand guests would ask at the same
// moment.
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

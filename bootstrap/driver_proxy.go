package bootstrap

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
)

// A proxy node has no member, and uses those of other nodes. If all nodes probed each other, a thousand proxy nodes
// would send a million requests in each round. So members and machines of the join list probe only each other and a few
// proxy nodes, which can become members when needed. A proxy node probes only the leader's node.

// maxProbedSpares is how many proxy nodes are probed in each round: enough to replace any lost member soon.
const maxProbedSpares = 6

// splitPeers returns the gossip peers that this node probes, and the IDs of the proxy nodes that it does not.
func (d *Driver) splitPeers() (probed []gossip.Peer, others map[string]bool) {
	var spare []gossip.Peer
	others = map[string]bool{}
	for _, p := range d.peers() {
		switch {
		case !p.Alive && !p.Foreign:
		case d.isSpare(p):
			spare = append(spare, p)
		default:
			probed = append(probed, p)
		}
	}
	// Sort, so that all nodes choose the same proxy nodes.
	slices.SortFunc(spare, func(a, b gossip.Peer) int {
		return cmp.Or(cmp.Compare(d.candidateRank(a), d.candidateRank(b)), strings.Compare(a.ID, b.ID))
	})
	n := min(len(spare), maxProbedSpares)
	if !d.isMemberOrSeed() && n == maxProbedSpares && spare[n-1].ID < d.state.ID {
		n = 0 // this node is not one of the chosen proxy nodes
	}
	for _, p := range spare[n:] {
		others[p.ID] = true
	}
	return append(probed, spare[:n]...), others
}

// unprobedCount returns the number of proxy nodes that nobody probes if this node is one of them, and 0 otherwise. No
// decision of the cluster waits for such a node.
func (d *Driver) unprobedCount() int {
	if d.isMemberOrSeed() || d.state.Pledge != nil {
		return 0
	}
	probed, others := d.splitPeers()
	if slices.ContainsFunc(probed, d.isSpare) || len(others) == 0 {
		return 0
	}
	return len(others) + 1
}

// isSpare reports whether the node is not a member, not a founder, and not on the join list.
func (d *Driver) isSpare(p gossip.Peer) bool {
	isNamed := slices.Contains(d.cfg.Seeds, p.Gossip) || d.isFounder(p.ID) || d.listedByName(p.ID)
	return !p.Foreign && p.Member == "" && !isNamed
}

// candidateRank ranks proxy nodes as candidates for membership; lower is better. A proxy node that was admitted before
// and lost its member may fail again. A proxy node that has left or is blocked cannot join.
func (d *Driver) candidateRank(p gossip.Peer) int {
	n := d.nodes[p.ID]
	switch {
	case p.Phase == "left" || p.Phase == "blocked":
		return 2
	case n != nil && n.status != nil && n.status.RaftID != 0:
		return 1
	}
	return 0
}

func (d *Driver) isFounder(id string) bool {
	if d.state.Pledge == nil {
		return false
	}
	_, on := d.state.Pledge.Founder(id)
	return on
}

// listedByName reports whether the node claims one of the host names on the join list.
func (d *Driver) listedByName(id string) bool {
	n := d.nodes[id]
	return n != nil && n.status != nil && n.status.ClaimedName != ""
}

func (d *Driver) isMemberOrSeed() bool {
	return d.state.Member || d.state.Started || d.cfg.Own.ClaimedName != "" || slices.Contains(d.cfg.Seeds, d.cfg.Own.Advertise.Gossip)
}

// isProxy reports whether the cluster needs no member on this node, according to the last answer of the leader's node.
func (d *Driver) isProxy() bool {
	return d.plan.Kind == rules.Join && !d.state.Started && len(d.plan.Waiting) > 0 && d.plan.Waiting[0].Code == "copy-taken"
}

func (d *Driver) phase() string {
	if d.isProxy() {
		return PhaseProxy
	}
	return phaseOf(d.state, d.plan.Kind)
}

// leaderAddr returns the address of the leader's node, which is the only node that a proxy node asks. If the leader's
// node is unreachable or no longer leads, the proxy node asks like any other node. It also does so while it needs a
// fallback address for the leader, since it will need those of the other members too.
func (d *Driver) leaderAddr() (netip.AddrPort, bool) {
	if !d.isProxy() {
		return netip.AddrPort{}, false
	}
	var best *nodeState
	for _, n := range d.nodes {
		if st := n.status; isLeader(st) && (best == nil || st.Term > best.status.Term) {
			best = n
		}
	}
	if best == nil {
		return netip.AddrPort{}, false
	}
	m := d.addrs[best.addr]
	return best.addr, m != nil && m.failures == 0 && best.status.FallbackSince.IsZero()
}

// nextLeaderAddr is leaderAddr at the start of a round. If the last leader has failed, it returns the next leader's
// node once, so that a thousand proxy nodes need not ask all members.
func (d *Driver) nextLeaderAddr() (netip.AddrPort, bool) {
	prev := d.lastLeaderAddr
	d.lastLeaderAddr = netip.AddrPort{}
	if at, ok := d.leaderAddr(); ok {
		d.lastLeaderAddr = at
		return at, true
	}
	if !prev.IsValid() || d.cfg.NextLeader == nil {
		return netip.AddrPort{}, false
	}
	return d.cfg.NextLeader(d.ctx, prev)
}

// withOtherLeader returns at, and the address of a rival that findOther names. Both are asked, and the higher term wins.
func withOtherLeader(ctx context.Context, at netip.AddrPort, findOther func(context.Context, netip.AddrPort) (netip.AddrPort, bool)) []netip.AddrPort {
	if findOther != nil {
		if other, ok := findOther(ctx, at); ok {
			return []netip.AddrPort{at, other}
		}
	}
	return []netip.AddrPort{at}
}

// caller returns how this node identifies itself in requests. A proxy node stays anonymous if gossip shows the leader's
// node alive, and an unprobed one also while it looks for the leader. Otherwise each of a thousand would wake the
// members and cause a request back.
func (d *Driver) caller() rpc.Caller {
	if a, ok := d.leaderAddr(); ok && slices.ContainsFunc(d.peers(), func(p gossip.Peer) bool { return p.Alive && p.RPC == a }) {
		return rpc.Caller{}
	}
	if d.unprobedCount() > 0 && slices.ContainsFunc(d.peers(), func(p gossip.Peer) bool { return p.Alive && p.Member != "" }) {
		return rpc.Caller{}
	}
	return rpc.Caller{ID: d.state.ID, Boot: d.state.Boot, RPC: d.cfg.Own.Advertise.RPC, News: d.generation.Load()}
}

// gossipSummary summarizes what gossip says about the probed nodes. Gossip starts a round only if that changes. It is
// empty on a proxy node, so that a thousand of them do not send requests at the same moment.
func (d *Driver) gossipSummary() string {
	if _, ok := d.leaderAddr(); ok {
		return ""
	}
	probed, _ := d.splitPeers()
	var b strings.Builder
	for _, p := range probed {
		fmt.Fprintln(&b, p.ID, p.Boot, p.RPC, p.Alive, p.Phase, p.Member)
	}
	return b.String()
}

// PhaseProxy is the phase of a proxy node, which has no member because the cluster needs no more.
const PhaseProxy = "served"

// phaseOf returns the name of a node's phase, for gossip and for operators.
func phaseOf(s rules.State, k rules.Kind) string {
	switch {
	case k == rules.Blocked:
		return "blocked"
	case s.Member:
		return "member"
	case s.Left && !s.Started:
		return "left"
	case k == rules.Join, s.TargetCluster != (rules.Hash{}):
		return "joining"
	case s.Started:
		return "started"
	case s.Pledge != nil:
		return "pledged"
	}
	return "waiting"
}

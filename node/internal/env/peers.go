package env

import (
	"net/netip"
	"slices"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
)

// MemberAddr is a member with the cluster RPC address of its node.
type MemberAddr struct {
	Node    string
	RPCAddr netip.AddrPort
	Raft    uint64 // its raft ID; 0 if that is not known
}

// KnownMembers returns the members of this node's cluster whose address is known.
func (e *Env) KnownMembers() []MemberAddr {
	c := e.Cluster()
	if c == nil {
		return nil
	}
	d := c.Driver.Status()
	advertised := map[string]netip.AddrPort{}
	for _, n := range d.Nodes {
		advertised[n.ID] = n.Founder.RPC
	}
	var members []MemberAddr
	for _, entry := range d.List {
		addr := entry.RPC // where the leader's node reaches it
		if !addr.IsValid() {
			addr = advertised[entry.Node]
		}
		if addr.IsValid() && entry.Node != d.State.ID {
			members = append(members, MemberAddr{Node: entry.Node, RPCAddr: addr, Raft: uint64(entry.ID)})
		}
	}
	return members
}

// RunningPeers returns, by node ID, the RPC addresses of the other nodes that seem to run.
func (e *Env) RunningPeers() map[string]string {
	c := e.Cluster()
	if c == nil {
		return nil
	}
	addrs := map[string]string{}
	for _, m := range e.KnownMembers() {
		addrs[m.Node] = m.RPCAddr.String()
	}
	for _, x := range c.Driver.Status().Nodes {
		reachable := x.Gossip || x.Responds
		unseenMember := x.GossipSince.IsZero() && addrs[x.ID] != "" // it is assumed to run
		down := !reachable && !unseenMember
		switch {
		case x.Foreign || x.Phase == "left" || down:
			delete(addrs, x.ID)
		case x.Founder.RPC.IsValid():
			addrs[x.ID] = x.Founder.RPC.String()
		}
	}
	return addrs
}

// OtherMemberRuns reports whether another member's machine is reachable by gossip or cluster RPC.
func (e *Env) OtherMemberRuns() bool {
	runs := e.RunningPeers()
	return slices.ContainsFunc(e.KnownMembers(), func(m MemberAddr) bool { return runs[m.Node] != "" })
}

// Entries returns the member list as the driver has it.
func Entries(l []embed.MemberInfo) []rules.ListEntry {
	var out []rules.ListEntry
	for _, x := range l {
		e := rules.ListEntry{ID: rules.RaftID(x.ID), Node: x.Name, Learner: x.Learner}
		if len(x.PeerURLs) > 0 {
			e.URL = x.PeerURLs[0]
		}
		out = append(out, e)
	}
	return out
}

// PeersVoterTarget returns the other voters' setting of Voters; 0 if their settings differ.
func PeersVoterTarget(d bootstrap.DriverStatus) int {
	want := 0
	for _, e := range d.List {
		at := slices.IndexFunc(d.Nodes, func(n bootstrap.NodeStatus) bool { return n.ID == e.Node })
		switch {
		case e.Learner || e.Node == d.State.ID:
		case at < 0 || (want != 0 && d.Nodes[at].Voters != want):
			return 0
		default:
			want = d.Nodes[at].Voters
		}
	}
	return want
}

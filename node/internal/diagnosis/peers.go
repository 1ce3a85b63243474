package diagnosis

import (
	"net/netip"
	"slices"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/problem"
)

// Each node shows the problems of all machines. Cluster RPC responses and gossip carry a digest of a node's problems.
// The texts are fetched only when it changes, so a healthy cluster sends no extra messages. A node fetches from the
// peers that it polls anyway. The leader also fetches from proxy nodes, and relays everything, so a proxy node still
// contacts only the leader.

// A Machine is another machine of the cluster, with its known problems.
type Machine struct {
	Name   string
	Member bool
	Summary
}

// A Source is a node whose report this node needs.
type Source struct {
	ID     string
	Addr   netip.AddrPort
	Digest string // as announced by that node
}

// A neighbour is another machine, before its problems are looked up.
type neighbour struct {
	Member
	node    *bootstrap.NodeStatus
	digest  string // as announced; empty if it is unreachable, or has announced none
	present bool   // it has responded, or is alive in gossip
}

// neighbours returns the other machines, members first, except those that have left or belong to another cluster.
func (f Facts) neighbours(members []Member) (all []neighbour) {
	if f.Driver == nil || f.Phase == Stopped {
		return nil
	}
	nodes := map[string]*bootstrap.NodeStatus{}
	digests := map[string]string{}
	for i := range f.Driver.Nodes {
		nodes[f.Driver.Nodes[i].ID] = &f.Driver.Nodes[i]
	}
	for _, p := range f.Peers {
		if p.Alive {
			digests[p.ID] = p.Problems
		}
	}
	for _, m := range members {
		n := neighbour{Member: m, node: nodes[m.ID]}
		switch {
		case m.Self || n.node == nil:
			continue
		case m.Role == "" && (n.node.Foreign || hasLeft(n.node)): // it is not part of this cluster
			continue
		case n.node.Status != nil:
			n.digest, n.present = n.node.Status.Problems, true
		default:
			n.digest, n.present = digests[m.ID]
		}
		all = append(all, n)
	}
	return all
}

func hasLeft(n *bootstrap.NodeStatus) bool {
	if n.Status != nil {
		return n.Status.Leaving
	}
	return n.Phase == "left"
}

func hasProblems(digest string) bool { return digest != "" && digest != HealthyDigest }

func (f Facts) isLeader() bool {
	return f.Running && f.Member.Leader != 0 && f.Member.Leader == f.Member.ID
}

// isRelay reports whether n relays the problems of others. A leader accepts no relayed problems, or two leaders could
// keep a resolved one alive between them.
func (f Facts) isRelay(n neighbour) bool {
	st := n.node.Status
	peerLeads := st != nil && st.RunningID != 0 && st.RunningID == st.Leader
	return !f.isLeader() && peerLeads && st.Problems != ""
}

// Sources returns the nodes whose reports this node needs.
func (f Facts) Sources(members []Member) (all []Source) {
	for _, n := range f.neighbours(members) {
		s := Source{ID: n.ID, Addr: n.node.RPCAddr, Digest: n.digest}
		if !s.Addr.IsValid() {
			s.Addr = n.node.Founder.RPC
		}
		if f.isRelay(n) {
			s.Digest += n.node.Status.Relays
		}
		fetchable := n.node.Status != nil || (n.node.Unprobed && f.isLeader())
		if hasProblems(s.Digest) && fetchable && len(all) < maxSummaries {
			all = append(all, s)
		}
	}
	return all
}

// otherMachines returns the other machines with their problems.
func (f Facts) otherMachines(members []Member) (all []Machine) {
	neighbours := f.neighbours(members)
	relayed, complete := f.relayedSummaries(neighbours)
	for _, n := range neighbours {
		summary := Summary{ID: n.ID}
		read := f.PeerReports[n.ID].Own
		at := slices.IndexFunc(relayed, func(s Summary) bool { return s.ID == n.ID })
		switch {
		case n.present && !hasProblems(n.digest):
			if !n.Silent { // gossip shows a dead node as it was
				summary.Digest = n.digest
			}
		case n.present && len(read.Problems) > 0:
			summary = read
		case at >= 0 && (!n.present || len(relayed[at].Problems) > 0):
			summary = relayed[at]
		case n.present && n.node.RPCFault == rules.FaultSilent: // it may be dead; a blocked port is a problem of its own
		case n.present:
			summary.Digest = ShortDigest(n.digest)
			summary.Problems = []problem.Problem{{Code: "problems-unread", What: "it has problems that this node could not fetch",
				Why: "they have just begun, or its cluster RPC port is unreachable, or too many machines have problems", Do: "see them there: peer status"}}
		case complete && n.Role != "":
			summary.Digest = HealthyDigest
		}
		summary.ID = n.ID
		all = append(all, Machine{Name: rules.Tidy(DisplayName(n.Member), maxWhatLen), Member: n.Role != "", Summary: summary.asOf(f.Now)})
	}
	return all
}

// relayedSummaries returns what the leader relays. complete means that the members it omits are healthy.
func (f Facts) relayedSummaries(neighbours []neighbour) (summaries []Summary, complete bool) {
	at := slices.IndexFunc(neighbours, f.isRelay)
	switch {
	case at < 0:
		return nil, false
	case neighbours[at].node.Status.Relays == "":
		return nil, true
	}
	report := f.PeerReports[neighbours[at].ID]
	return report.Others, report.Relays != ""
}

// summariesToRelay returns the machines with problems and the members in an unknown state, and their digest. Members
// come first, so maxSummaries never drops one.
func (f Facts) summariesToRelay(others []Machine) (summaries []Summary, sum string) {
	var digests []string
	for _, m := range others {
		notable := hasProblems(m.Digest) || (m.Digest == "" && m.Member)
		if f.isLeader() && len(summaries) < maxSummaries && notable {
			summaries = append(summaries, m.Summary)
			digests = append(digests, m.ID, m.Digest)
		}
	}
	if summaries == nil {
		return nil, ""
	}
	return summaries, digest(digests)
}

// UnreachableFor returns how long that node has been unreachable; 0 if it is reachable, or is not polled.
func (f Facts) UnreachableFor(id string) time.Duration {
	if n := f.node(embed.MemberInfo{Name: id}); n != nil && !n.Responds {
		return n.RPCFor
	}
	return 0
}

// Healings returns when the other nodes have healed themselves, by node ID, if that was within the last day. A
// proxy node polls only the leader's node, so it takes what that node knows of the rest.
func (f Facts) Healings() map[string]time.Time {
	if f.Driver == nil {
		return nil
	}
	all := map[string]time.Time{}
	record := func(id string, at int64) {
		if at != 0 && (&rules.Healing{At: at}).Within(rules.HealsEvery, f.Now) {
			all[id] = time.Unix(max(at, all[id].Unix()), 0).UTC()
		}
	}
	for _, n := range f.Driver.Nodes {
		if n.Status == nil {
			continue
		}
		record(n.ID, n.Status.Healed)
		for _, known := range n.Status.Known {
			record(known.ID, known.Healed)
		}
	}
	return all
}

package rules

import (
	"net/netip"
	"slices"

	"github.com/quorate/quorate/internal/problem"
)

// Astray returns the members whose current peer URL differs from their URL on etcd's member list, or from the URL that
// raft was last given for them, which is in the map "told". Each returned entry has the current URL. The caller gives
// these URLs to raft's transport.
//
// The list alone does not show every move. A member may be listed at URL A, move to B, and move back to A. The list is
// then correct again, but raft still uses B.
//
// Correcting the member list is not enough. If most members have moved, the list cannot be corrected: that needs a
// quorum, and a quorum needs members that find each other.
//
// Bypassing the list is safe. A member's URL is taken only from that member's own node, over mutual TLS, and never from
// a third node. That node must have answered in the latest round of requests. Its answer must show that it is in this
// node's cluster, and runs its member under the listed raft ID. The set of voters does not change, and raft checks the
// cluster ID and member ID of each peer.
func Astray(s State, list []ListEntry, nodes []Observation, told map[RaftID]string) []ListEntry {
	cluster := s.Cluster()
	if cluster == (Hash{}) && s.Started {
		cluster = s.Pledged()
	}
	if cluster == (Hash{}) {
		return nil
	}
	var moved []ListEntry
	for _, e := range list {
		url, before := advertisedURL(cluster, e, nodes), told[e.ID]
		outdated := !SameURL(url, e.URL) || (before != "" && url != before)
		if e.Node != s.ID && url != "" && outdated {
			e.URL = url
			moved = append(moved, e)
		}
	}
	return moved
}

// advertisedURL returns the peer URL that the member e advertises. It returns "" if the member is unreachable, or if
// two processes answer for it with different URLs, as with a cloned disk.
func advertisedURL(cluster Hash, e ListEntry, nodes []Observation) string {
	url := ""
	for _, n := range nodes {
		st := n.Status
		runsMember := st != nil && st.ID == e.Node && st.RunningID == e.ID
		if !n.Fresh || !runsMember || !st.belongsTo(cluster) {
			continue
		}
		if url != "" && url != st.Advertise.PeerURL {
			return ""
		}
		url = st.Advertise.PeerURL
	}
	return url
}

// belongsTo reports whether the node is a member of the cluster home, or has begun to form or join it.
func (st *PeerStatus) belongsTo(cluster Hash) bool {
	founding := st.Member == Hash{} && st.Started && st.Pledge != nil
	return st.Member == cluster || st.TargetCluster == cluster || (founding && st.Pledge.Hash() == cluster)
}

// OffList returns a problem if this node is a voter, and its entry on the join list seems to be out of date.
//
// The entry seems out of date if two conditions hold. First, the join list has neither this node's current address nor
// its host name. Second, no node has answered at one of the listed addresses for a minute. That wait is skipped for the
// address that this node had when it founded the cluster.
func OffList(s State, v View, list []ListEntry) (problem.Problem, bool) {
	own := v.Own.Advertise.Gossip
	e, on := findEntry(list, s.ID)
	isListed := v.ClaimedName != "" || slices.ContainsFunc(v.Seeds, func(x Seed) bool { return x.Addr == own })
	if !on || e.Learner || isListed {
		return problem.Problem{}, false
	}
	var was netip.AddrPort
	if s.Pledge != nil {
		f, _ := s.Pledge.Founder(s.ID)
		was = f.Gossip
	}
	for _, x := range v.Seeds {
		isSilentAddress := x.Name == "" && x.Responder == ""
		if isSilentAddress && (x.Addr == was || x.UnchangedFor >= SilentFor) {
			return problem.Problem{Code: "join-outdated", What: "this node's address " + own.String() + " is not on the join list",
				Why: "no node is reachable at " + x.Addr.String() + ", which is on the list: new nodes, and nodes on other networks, may not find this node",
				Do:  `if that machine has another address now, correct "join" on all nodes and restart them one by one`}, true
		}
	}
	return problem.Problem{}, false
}

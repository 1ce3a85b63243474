package rules

import (
	"net/netip"
	"slices"

	"github.com/quorate/quorate/internal/problem"
)

// Moved is the members that are not where the member list says, each with the URL at
// which it is now.
//
// After a move that nobody outlived the list cannot be corrected: that takes a
// quorum, and a quorum takes members that find each other. So raft is told where a
// member is by that member itself, over mutual TLS, and by nobody else: it answered in
// this round, runs under the raft ID of the list, and is in the cluster of this node.
// Nothing about who votes changes by that, and raft checks both IDs of whom it reaches.
func Moved(s State, list []ListEntry, nodes []Seen) []ListEntry {
	return Astray(s, list, nodes, nil)
}

// Astray is Moved, and the members that have moved on since raft was told where they are. Such a
// one may be back at the address on the list, and raft still looks for it elsewhere.
func Astray(s State, list []ListEntry, nodes []Seen, told map[RaftID]string) []ListEntry {
	home := s.Cluster()
	if home == (Hash{}) && s.Started {
		home = s.Pledged()
	}
	if home == (Hash{}) {
		return nil
	}
	var moved []ListEntry
	for _, e := range list {
		url, before := attested(home, e, nodes), told[e.ID]
		if e.Node != s.ID && url != "" && (!SameURL(url, e.URL) || before != "" && url != before) {
			e.URL = url
			moved = append(moved, e)
		}
	}
	return moved
}

// attested is where the member e says that it is; empty if it does not answer, or if two
// answer for it, as with a copied disk.
func attested(home Hash, e ListEntry, nodes []Seen) string {
	url := ""
	for _, n := range nodes {
		a := n.Answer
		if !n.Fresh || a == nil || a.ID != e.Node || a.Runs != e.ID || !a.within(home) {
			continue
		}
		if url != "" && url != a.Advertise.PeerURL {
			return ""
		}
		url = a.Advertise.PeerURL
	}
	return url
}

// within tells whether the node runs a member of that cluster, or began to.
func (a *Answer) within(home Hash) bool {
	return a.Member == home || a.Home == home || a.Member == Hash{} && a.Started && a.Pledge != nil && a.Pledge.Hash() == home
}

// OffList is what a person must hear if this voter is at no address of the join list, and
// nobody is where the list says: at this node's address of before, or for a minute.
func OffList(s State, v View, list []ListEntry) (problem.Problem, bool) {
	own := v.Own.Advertise.Gossip
	e, on := onList(list, s.ID)
	if !on || e.Learner || v.Is != "" || slices.ContainsFunc(v.Seeds, func(x Seed) bool { return x.Addr == own }) {
		return problem.Problem{}, false
	}
	var was netip.AddrPort
	if s.Pledge != nil {
		f, _ := s.Pledge.Founder(s.ID)
		was = f.Gossip
	}
	for _, x := range v.Seeds {
		if x.Name == "" && x.By == "" && (x.Addr == was || x.For >= SilentFor) {
			return problem.Problem{Code: "join-outdated", What: "this node's address " + own.String() + " is not on the join list",
				Why: "nobody answers at " + x.Addr.String() + ", which is on it: nodes on other networks, and new ones, may not find this one",
				Do:  "if that machine has another address now, correct join on all nodes and restart them one by one"}, true
		}
	}
	return problem.Problem{}, false
}

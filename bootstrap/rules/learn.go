package rules

import (
	"cmp"
	"slices"
)

// keepBoots is how many boot IDs of a node are remembered; two boot IDs for one start counter
// prove that the node runs twice.
const keepBoots = 4

// Learn returns the state updated with a round's answers: the addresses and start counters of
// other nodes. Every request of the round must have been sent after the previous Learn produced
// s. Otherwise a node that restarts would seem to run twice. The caller saves the result if it
// differs from s, and the node then reports it in its answers.
func Learn(s State, nodes []Seen) State {
	before := s.Peers
	s.Peers = slices.Clone(s.Peers)
	for i := range nodes {
		n := &nodes[i]
		if n.Answer == nil || !n.Fresh || n.ID == s.ID {
			continue
		}
		at, known := Find(s.Peers, n.ID)
		if !known {
			if len(s.Peers) >= MaxKnown {
				if !s.forgetOne(n.Answer, nodes) {
					continue
				}
				at, _ = Find(s.Peers, n.ID)
			}
			s.Peers = slices.Insert(s.Peers, at, KnownNode{ID: n.ID})
		}
		s.Peers[at] = s.Peers[at].learn(n.Answer, before)
	}
	return s
}

// forgetOne makes room in Peers for the node that sent the answer a. It forgets the earlier
// node at the same address, which has lost its disk, or a silent node, which may have lost its
// disk. If the new node has or had a member, forgetOne may also forget a node that never had
// one: an old copy of that node's disk does no harm. forgetOne never forgets founders of our
// roster. Once a node is forgotten, this node can no longer detect a copy of its disk.
func (s *State) forgetOne(a *Answer, nodes []Seen) bool {
	at := slices.IndexFunc(s.Peers, func(k KnownNode) bool {
		if s.Pledge != nil {
			if _, on := s.Pledge.Founder(k.ID); on {
				return false
			}
		}
		i := slices.IndexFunc(nodes, func(n Seen) bool { return n.ID == k.ID })
		if i < 0 { // a node that is no longer asked: see Driver.splitPeers in package bootstrap
			return k.RPC == a.Advertise.RPC || a.hadMember()
		}
		n := &nodes[i]
		return k.RPC == a.Advertise.RPC || n.Silent || a.hadMember() && n.Answer != nil && !n.Answer.hadMember()
	})
	if at < 0 {
		return false
	}
	s.Peers = slices.Delete(s.Peers, at, at+1)
	return true
}

// hadMember tells whether the node has or had a member, whose disk holds a vote or a copy.
func (a *Answer) hadMember() bool { return a.Member != (Hash{}) || a.Started || a.RaftID != 0 }

// Find returns the index of the node id in l, which is sorted by ID, and whether l contains
// that node.
func Find(l []KnownNode, id string) (int, bool) {
	return slices.BinarySearchFunc(l, id, func(k KnownNode, id string) int { return cmp.Compare(k.ID, id) })
}

func (k KnownNode) learn(a *Answer, before []KnownNode) KnownNode {
	var old uint64 // the counter that we knew when the request was sent
	if at, ok := Find(before, k.ID); ok {
		old = before[at].Starts
	}
	switch {
	case a.Starts > k.Starts:
		k.Starts, k.Boots = a.Starts, []string{a.Boot}
	case a.Starts < k.Starts && a.Starts >= old: // it restarted during the round
		return k
	case !slices.Contains(k.Boots, a.Boot) && len(k.Boots) < keepBoots:
		// Another process has the same counter, or the counter has gone backwards.
		k.Boots = append(slices.Clip(k.Boots), a.Boot)
	}
	if a.Healed != 0 && a.Starts == k.Starts { // an answer with a lower counter comes from an old disk, which may not know the last healing
		k.Healed = a.Healed
	}
	if a.Applied > 0 {
		k.Old = a.End == 0
	}
	k.Name, k.Is, k.Gossip, k.RPC = a.Name, a.Is, a.Advertise.Gossip, a.Advertise.RPC
	return k
}

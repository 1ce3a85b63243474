package rules

import (
	"cmp"
	"slices"
)

// keepBoots is how many boot IDs of a node are remembered; two prove that it runs
// twice.
const keepBoots = 4

// Learn returns the state after a round of questions: where other nodes answer,
// and their start counters. Every question of the round must have been sent
// after the state was learned, or a node that restarts would seem to run twice.
// The caller saves the result if it differs, and the node attests it.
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

// forgetOne makes room for the node that answered a. It forgets the earlier node at that
// address, which has lost its disk, or a silent node, which may have. If the new node has or
// had a member, forgetOne may also forget a node that never had one. An old copy of such a disk
// does no harm. It never forgets founders of our roster. A copy of a forgotten node's disk is
// no longer noticed.
func (s *State) forgetOne(a *Answer, nodes []Seen) bool {
	at := slices.IndexFunc(s.Peers, func(k KnownNode) bool {
		if s.Pledge != nil {
			if _, on := s.Pledge.Founder(k.ID); on {
				return false
			}
		}
		i := slices.IndexFunc(nodes, func(n Seen) bool { return n.ID == k.ID })
		if i < 0 { // a node that is not even asked any more: see circle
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

// Find returns the place of the node id in l, which is sorted by ID, and whether it is there.
func Find(l []KnownNode, id string) (int, bool) {
	return slices.BinarySearchFunc(l, id, func(k KnownNode, id string) int { return cmp.Compare(k.ID, id) })
}

func (k KnownNode) learn(a *Answer, before []KnownNode) KnownNode {
	var old uint64 // the counter when the question was sent
	if at, ok := Find(before, k.ID); ok {
		old = before[at].Starts
	}
	switch {
	case a.Starts > k.Starts:
		k.Starts, k.Boots = a.Starts, []string{a.Boot}
	case a.Starts < k.Starts && a.Starts >= old: // it restarted during the round
		return k
	case !slices.Contains(k.Boots, a.Boot) && len(k.Boots) < keepBoots:
		// The same counter in another process, or a lower one after a higher.
		k.Boots = append(slices.Clip(k.Boots), a.Boot)
	}
	if a.Applied > 0 {
		k.Old = a.End == 0
	}
	k.Name, k.Is, k.Gossip, k.RPC = a.Name, a.Is, a.Advertise.Gossip, a.Advertise.RPC
	return k
}

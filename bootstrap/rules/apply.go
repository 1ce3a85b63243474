package rules

import "slices"

// keepAborted is the maximum length of State.Aborted. That list has the rosters (proposed lists of a cluster's first
// voters) that this node has promised not to start.
const keepAborted = 128

// Apply returns the state that must be on disk before the plan p is carried out, and before any other node hears of p.
// Apply does not modify the slices or pointers of s. If the plan changes nothing, the result equals s.
//
// Apply raises the start counter, State.Starts, whenever the node's commitments change: which cluster it founds or
// joins, or under which raft ID. Other nodes remember the highest counter that they have seen. So they notice if the
// disk is later rolled back to a state before the change.
//
// State.Doubt is the highest counter that other nodes have reported for this node. If it is above Starts, the disk is
// known to be an old copy, and Apply no longer raises the counter for such changes. Otherwise the counter could reach
// State.Doubt, and the disk would look current again.
func Apply(s State, p Plan) State {
	t := s.apply(p)
	if p.Kind == Expel && p.Damage == DamageOld {
		t = t.renew()
	}
	if t.Doubt > t.Starts {
		return t
	}
	if t.Pledge != s.Pledge || t.Started != s.Started || t.Member != s.Member || t.Evidence != s.Evidence || len(t.Aborted) != len(s.Aborted) || t.Floor != s.Floor ||
		t.Home != s.Home || t.RaftID != s.RaftID {
		t.Starts++
	}
	return t
}

func (s State) apply(p Plan) State {
	if s.Evidence == nil && !s.Member {
		s.Evidence = p.Evidence
	}
	s.Doubt = max(s.Doubt, p.doubt)
	if p.yields != nil || p.released || p.Kind == Expel {
		s.Yields = p.yields
	}
	if p.Kind == Expel && p.Home != (Hash{}) && p.Home != s.Home {
		// The node moves to another cluster, and TookOver is the history of its old cluster.
		s.TookOver = nil
	}
	s.Differs = p.Kind != Expel && (s.Differs || p.Damage == DamageDiffers)
	if p.Healed != nil {
		s.Healed = p.Healed
	}
	if p.took != nil {
		s.TookOver = p.took
	}
	switch p.Kind {
	case Pledge:
		s.Attempt = max(s.Attempt, p.Roster.Attempt)
		s.bind(p.Roster)
		s.Discard = false // Decide returns Pledge only after the old member directory is gone
	case Start:
		s.Started = true
	case Settle:
		s.Member = true
		s.EtcdCluster, s.EtcdMember = p.etcdCluster, p.etcdMember
	case Abort:
		s.Attempt = max(s.Attempt, p.Roster.Attempt)
		if p.Roster == s.Pledge {
			s = s.abort(s.Pledged())
		} else {
			s = s.abort(p.Roster.Hash())
		}
	case Release:
		if p.Roster == nil {
			// An earlier plan has released the pledge. This plan only moves the member directory aside.
			break
		}
		s = s.abort(s.Pledged())
		s.Discard = s.Started
		s.Pledge, s.Started = nil, false
	case Join:
		if s.Home != (Hash{}) || p.Home == (Hash{}) {
			break
		}
		s.Home = p.Home // from now on the node never forms a cluster, whatever other nodes answer
		if s.Pledge != nil {
			s = s.abort(s.Pledged())
		}
	case Enter:
		// Discard can be cleared: Decide returns Enter only after the old member directory is gone.
		s.Started, s.RaftID, s.Discard = true, p.ID, false
	case Expel:
		if p.Home != (Hash{}) {
			s.Home = p.Home
		}
		if s.Home == (Hash{}) {
			s.Home = s.MemberOf()
		}
		if s.Home == (Hash{}) {
			s.Home = s.Pledged()
		}
		// Keep the pledge, this node's promise to found the cluster of one roster, and do not record that roster as
		// aborted. Otherwise another node of the roster that starts late would wrongly conclude that the roster never
		// became a cluster.
		s.Started, s.Member, s.Discard, s.EtcdCluster, s.EtcdMember = false, false, true, 0, 0
	}
	return s
}

// abort records in Aborted that this node will not start the roster (proposed list of first voters) with the hash h.
// When Aborted is full, abort drops the oldest entry and raises Floor to the node's highest attempt number. The node
// refuses every roster with an attempt number up to Floor, so the dropped roster stays excluded.
func (s State) abort(h Hash) State {
	if slices.Contains(s.Aborted, h) {
		return s
	}
	s.Aborted = append(slices.Clip(slices.Clone(s.Aborted)), h)
	if own := s.Pledged(); len(s.Aborted) > keepAborted {
		drop := 0
		if s.Aborted[0] == own {
			// Floor does not exclude the roster that this node has promised to found (its pledge). So that roster must
			// stay in Aborted, and the next entry is dropped instead.
			drop = 1
		}
		s.Aborted = slices.Delete(s.Aborted, drop, drop+1)
		s.Floor = max(s.Floor, s.Attempt)
	}
	return s
}

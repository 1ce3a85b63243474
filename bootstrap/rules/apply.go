package rules

import "slices"

// maxStoredAborts is the maximum length of State.Aborted. That list has the rosters (proposed lists of a cluster's first
// voters) that this node has promised not to start.
const maxStoredAborts = 128

// Apply returns the state that must be on disk before the plan p is carried out, and before any other node hears of p.
// Apply does not modify the slices or pointers of s. If the plan changes nothing, the result equals s.
//
// State.Starts is the start counter, a number that grows with each process start. Apply also raises this counter
// whenever the node's commitments change: which cluster it forms or joins, or under which raft ID. Other nodes remember
// the highest counter that they have seen. So they notice if the disk is later rolled back to a state before the
// change.
//
// There is one exception: Apply does not raise the counter for changed commitments if the disk is a known old copy.
// Such a disk has a counter below State.Doubt, the highest value that other nodes have seen for this node. If the
// counter rose to State.Doubt, the old disk would look current again.
func Apply(s State, p Plan) State {
	t := s.apply(p)
	if p.Kind == Expel && p.Damage == DamageOld {
		t = t.advanceCounters()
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
	s.Doubt = max(s.Doubt, p.maxSeenStarts)
	if p.yields != nil || p.released || p.Kind == Expel {
		s.Yields = p.yields
	}
	if p.Kind == Expel && p.Home != (Hash{}) && p.Home != s.Home {
		// s.TookOver is the history of `peer take-over` commands that produced the node's current cluster. The node now
		// moves to another cluster, which has its own history.
		s.TookOver = nil
	}
	s.Differs = p.Kind != Expel && (s.Differs || p.Damage == DamageDiffers)
	if p.Healed != nil {
		s.Healed = p.Healed
	}
	if p.takeOvers != nil {
		s.TookOver = p.takeOvers
	}
	switch p.Kind {
	case Pledge:
		s.Attempt = max(s.Attempt, p.Roster.Attempt)
		s.setPledge(p.Roster)
		s.Discard = false // Decide returns this plan only after the old member directory is gone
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
			// An earlier plan has ended the node's promise to form a cluster (s.Pledge), so nothing is left to record.
			// This plan only moves the member directory aside.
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
		// Discard says that an old member directory must be moved aside. It can be cleared here, because Decide returns
		// the plan Enter only after that directory is gone.
		s.Started = true
		s.RaftID = p.ID
		s.Discard = false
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
		// s.Pledge is this node's promise to form a cluster with a given list of first voters (a roster). Keep the
		// pledge, and do not record the roster as aborted. Otherwise another node of the roster could start late, see
		// the abort, and wrongly conclude that the cluster was never formed.
		s.Started, s.Member, s.Discard, s.EtcdCluster, s.EtcdMember = false, false, true, 0, 0
	}
	return s
}

// abort records in s.Aborted that this node will not start a member for the roster with the hash h. A roster is a
// proposed list of first voters. Each roster has an attempt number, which is higher for later proposals.
//
// When s.Aborted is full, abort drops the oldest entry, and raises s.Floor to the highest attempt number that the node
// has used. The node refuses every roster with an attempt number up to s.Floor. So it still refuses the dropped roster.
func (s State) abort(h Hash) State {
	if slices.Contains(s.Aborted, h) {
		return s
	}
	s.Aborted = append(slices.Clip(slices.Clone(s.Aborted)), h)
	if own := s.Pledged(); len(s.Aborted) > maxStoredAborts {
		drop := 0
		if s.Aborted[0] == own {
			// The oldest entry is the roster to which this node is pledged (s.Pledge). s.Floor does not apply to that
			// roster, so dropping the entry would undo the abort. Drop the next entry instead.
			drop = 1
		}
		s.Aborted = slices.Delete(s.Aborted, drop, drop+1)
		s.Floor = max(s.Floor, s.Attempt)
	}
	return s
}

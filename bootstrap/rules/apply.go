package rules

import "slices"

// keepAborted is how many aborted rosters are remembered individually.
const keepAborted = 128

// Apply returns the state that must be on disk before p is carried out, and before any
// other node hears of p. Apply does not modify the slices or pointers of s. If the plan
// changes nothing, the result equals s.
//
// The start counter grows with every change of the node's commitments. So another node
// that saw the change notices if the disk is later restored to an earlier state. Once a
// disk is known to be an old copy, its counter stops growing. Otherwise the counter
// could reach State.Doubt, and the disk would look current again.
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
	if p.Kind == Expel && p.Home != (Hash{}) && p.Home != s.Home { // TookOver belonged to the node's old cluster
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
		s.Discard = false // Decide pledges only once the old directory is gone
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
		if p.Roster == nil { // the pledge is already released; only the directory remains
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
		s.Started, s.RaftID, s.Discard = true, p.ID, false // Decide enters only once the old directory is gone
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
		// Keep the pledge and do not abort it. A founder that starts late would
		// conclude from an abort that the roster never became a cluster.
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
		if s.Aborted[0] == own { // Floor does not apply to the pledged roster, so its abort must stay listed
			drop = 1
		}
		s.Aborted = slices.Delete(s.Aborted, drop, drop+1)
		s.Floor = max(s.Floor, s.Attempt)
	}
	return s
}

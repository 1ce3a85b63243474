package rules

import "slices"

// keepAborted is how many aborted rosters are remembered one by one.
const keepAborted = 128

// Apply returns the state that must be on disk before p is carried out, or
// before anybody is told of it. It changes nothing that s shares. A plan that
// changes nothing returns a state that is equal to s.
//
// The start counter grows with every change of the node's commitments. So a node that
// saw the change also notices when the disk is set back to before it. The counter of
// an old disk does not grow: it must not reach the number by which the disk was found
// to be old.
func Apply(s State, p Plan) State {
	t := s.apply(p)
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
	if p.Kind == Expel && p.Home != (Hash{}) && p.Home != s.Home { // the list was that of its old cluster
		s.TookOver = nil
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
		if p.Roster == nil { // only the directory was left
			break
		}
		s = s.abort(s.Pledged())
		s.Discard = s.Started
		s.Pledge, s.Started = nil, false
	case Join:
		if s.Home != (Hash{}) || p.Home == (Hash{}) {
			break
		}
		s.Home = p.Home // from here on it forms no cluster, whatever it hears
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
		// The pledge stays. A late founder would take an abort to mean that the roster
		// never became a cluster.
		s.Started, s.Member, s.Discard, s.EtcdCluster, s.EtcdMember = false, false, true, 0, 0
	}
	return s
}

// abort remembers a roster. When the list is full, Floor replaces the oldest
// entry. The node never again pledges itself to a roster up to its highest
// attempt, and that covers the dropped entry.
func (s State) abort(h Hash) State {
	if slices.Contains(s.Aborted, h) {
		return s
	}
	s.Aborted = append(slices.Clip(slices.Clone(s.Aborted)), h)
	if own := s.Pledged(); len(s.Aborted) > keepAborted {
		drop := 0
		if s.Aborted[0] == own { // Floor does not cover the pledge
			drop = 1
		}
		s.Aborted = slices.Delete(s.Aborted, drop, drop+1)
		s.Floor = max(s.Floor, s.Attempt)
	}
	return s
}

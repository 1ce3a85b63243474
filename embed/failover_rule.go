package embed

import (
	"slices"
	"time"
)

// A failoverRule says what a member does, and when, after its raft leader's process has
// ended. All its times follow the election timeout, which people set by how long a
// message takes: with fixed ones two members that are far apart would stand in one term
// again and again.
type failoverRule struct {
	dead     uint64
	turn     int // 0 asks first; below 0: never
	election time.Duration

	forgotten bool
	pause     time.Duration // after the last time it asked
}

// A move is what to do now.
type move struct {
	over bool          // nothing any more
	ask  bool          // ask for votes; else only forget the leader
	wait time.Duration // until the next one
}

// next is the move so long after the end was proven, with that leader known, 0 for
// none. luck is from 0 to 1, and other for each member.
func (s *failoverRule) next(at time.Duration, leader uint64, luck float64) move {
	switch {
	case at >= s.election: // raft's own clock takes over
		return move{over: true}
	case leader == 0:
		s.forgotten = true
	case leader != s.dead:
		return move{over: true}
	case s.forgotten && at > s.election/25:
		return move{over: true} // it lives. Earlier, what it had sent may still be read.
	}
	first := s.election/400 + time.Duration(s.turn)*s.election/8
	if s.turn < 0 || at < first {
		wait := s.election / 200
		if s.turn >= 0 {
			wait = min(wait, first-at)
		}
		return move{wait: wait}
	}
	s.pause = min(max(2*s.pause, s.election/200), s.election/25)
	return move{ask: true, wait: s.pause + time.Duration(luck*float64(s.pause))}
}

// unable is called when this member could not ask yet, which is soon over. It returns when to
// try again: no pause has begun.
func (s *failoverRule) unable() (wait time.Duration) {
	s.pause = 0
	return s.election / 200
}

// prefer is called when this member has refused somebody its vote: its own log is the
// better one, so it need not wait for its turn.
func (s *failoverRule) prefer() { s.turn = min(s.turn, 0) }

// turnOf is when a member asks for votes: all voters but the dead one do, by their IDs.
func turnOf(self, dead uint64, members []MemberInfo) int {
	var ids []uint64
	for _, m := range members {
		if !m.Learner && m.ID != dead {
			ids = append(ids, m.ID)
		}
	}
	slices.Sort(ids)
	return slices.Index(ids, self)
}

// mayStand says whether raft still has all log entries in memory that it does not know to
// have taken effect: see ask. One more may be taking effect.
func mayStand(settled, applied, kept uint64) bool {
	return settled > 0 && applied < settled+kept
}

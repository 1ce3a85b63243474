package embed

import (
	"slices"
	"time"
)

// A campaignSchedule says what a member does, and when, after its raft leader's process has
// ended. All its times scale with the election timeout, which operators choose to suit
// the network's latency. With fixed times, two distant members would stand for election
// in the same term again and again.
type campaignSchedule struct {
	dead     uint64
	rank     int // position in the order of asking for votes: 0 is first; negative means never ask
	election time.Duration

	forgotten bool
	backoff   time.Duration // the pause after the latest request for votes
}

// A campaignStep is what to do now.
type campaignStep struct {
	done     bool          // nothing is left to do
	campaign bool          // if true, ask for votes; if false, only forget the leader
	wait     time.Duration // the time until the next move
}

// next returns the move to make now. at is the time since the leader's process was
// found dead. leader is the known leader, or 0. luck is random, from 0 to 1.
func (s *campaignSchedule) next(elapsed time.Duration, leader uint64, jitter float64) campaignStep {
	switch {
	case elapsed >= s.election: // raft's election timeout takes over
		return campaignStep{done: true}
	case leader == 0:
		s.forgotten = true
	case leader != s.dead:
		return campaignStep{done: true}
	case s.forgotten && elapsed > s.election/25:
		return campaignStep{done: true} // the leader is alive; earlier, a delayed message could have made it seem so
	}
	first := s.election/400 + time.Duration(s.rank)*s.election/8
	if s.rank < 0 || elapsed < first {
		wait := s.election / 200
		if s.rank >= 0 {
			wait = min(wait, first-elapsed)
		}
		return campaignStep{wait: wait}
	}
	s.backoff = min(max(2*s.backoff, s.election/200), s.election/25)
	return campaignStep{campaign: true, wait: s.backoff + time.Duration(jitter*float64(s.backoff))}
}

// resetBackoff is called when this member could not ask for votes yet, which is a short-lived
// state. unable resets the pause and returns when to try again.
func (s *campaignSchedule) resetBackoff() (wait time.Duration) {
	s.backoff = 0
	return s.election / 200
}

// moveToFront is called when this member has refused a pre-vote. This member's log is then more up to date than the
// candidate's, so this member may ask first.
func (s *campaignSchedule) moveToFront() { s.rank = min(s.rank, 0) }

// rankOf returns a member's position in the order of asking for votes. All voters except the dead leader ask, in the
// order of their IDs.
func rankOf(self, dead uint64, members []MemberInfo) int {
	var ids []uint64
	for _, m := range members {
		if !m.Learner && m.ID != dead {
			ids = append(ids, m.ID)
		}
	}
	slices.Sort(ids)
	return slices.Index(ids, self)
}

// canCampaign reports whether memory still holds all log entries that raft does not know to
// be applied: see ask. It allows for one more entry that etcd may be applying right now.
func canCampaign(raftApplied, applied, catchUpEntries uint64) bool {
	return raftApplied > 0 && applied < raftApplied+catchUpEntries
}

package leadership

import (
	"slices"
	"time"
)

// A campaignSchedule decides when a member campaigns after its leader's process has exited. All its times scale with
// the election timeout, which operators choose to suit the network's latency. With fixed times, two distant members
// would keep campaigning in the same term.
type campaignSchedule struct {
	dead     uint64
	rank     int // position in the campaign order: 0 is first; negative means never
	election time.Duration

	forgotten bool
	backoff   time.Duration // the delay after the latest campaign
}

// A campaignStep is the next action of a campaignSchedule.
type campaignStep struct {
	done     bool
	campaign bool          // if false, only forget the leader
	wait     time.Duration // until the next step
}

// next returns the step to take now. elapsed is the time since the leader was found dead, leader is the known leader
// or 0, and jitter is random in [0, 1).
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

// resetBackoff is called when the member could not campaign yet, which is transient. It returns the retry delay.
func (s *campaignSchedule) resetBackoff() (wait time.Duration) {
	s.backoff = 0
	return s.election / 200
}

// moveToFront is called when this member has rejected a pre-vote. Its log is then more up to date than the
// candidate's, so it may campaign first.
func (s *campaignSchedule) moveToFront() { s.rank = min(s.rank, 0) }

// rankOf returns the position of self among the voters except the dead leader, in ID order, or -1.
func rankOf(self, dead uint64, voters []uint64) int {
	ids := slices.DeleteFunc(slices.Clone(voters), func(id uint64) bool { return id == dead })
	slices.Sort(ids)
	return slices.Index(ids, self)
}

// canCampaign reports whether memory still holds all log entries that raft does not know to be applied; see
// MaybeCampaign. It allows for one more entry that etcd may be applying right now.
func canCampaign(raftApplied, applied, catchUpEntries uint64) bool {
	return raftApplied > 0 && applied < raftApplied+catchUpEntries
}

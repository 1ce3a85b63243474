// Package fallback decides when a node falls back from its own member to remote members, and when its own member serves
// the process again. One rule covers all three causes: the member is cut off, it lags, or its disk is full. The package
// has no clock and does no I/O.
package fallback

import "time"

// A Cause says why a member is unfit to serve its process.
type Cause uint8

// The causes, and their absence.
const (
	None      Cause = iota
	CutOff          // it knows no leader
	Slow            // it answers reads much later than another member
	Full            // it refuses writes for lack of disk space
	Recovered       // it was slow and keeps up again; it serves when its stay is over
)

const (
	cutOffAfter = time.Second
	slowAfter   = 500 * time.Millisecond
	fullAfter   = 3 * time.Second // a temporary file moves nothing

	// RaceLimit is how long a race lasts at most. A read without an answer counts with this time.
	RaceLimit = time.Second
	quick     = slowAfter / 2 // a member that answers so soon needs no comparison
	quickRuns = 3             // races in a row that a member must pass before it serves again

	// A slow member stays away for stayFirst. The time doubles whenever it turns out slow again within
	// stayMost, since a member with a slow disk answers quickly as long as nobody writes.
	stayFirst = 10 * time.Second
	stayMost  = 5 * time.Minute
	// recoveredAfter is how long a member that stays away must keep up, until it no longer counts as slow.
	recoveredAfter = 15 * time.Second

	// A try costs another member a handshake, so the pause doubles after each try that moved nothing.
	pauseFirst = time.Second
	pauseMost  = 4 * time.Second
)

// Signs are what a node sees of its own member without asking.
type Signs struct {
	Leaderless time.Duration // for how long it has known no leader
	Unanswered time.Duration // for how long a linearizable read has waited
	DiskLow    time.Duration // for how long it has refused writes
	Leads      bool
	Leader     uint64 // its raft ID; 0 if none is known
}

func (s Signs) cause() Cause {
	switch {
	case s.Leaderless >= cutOffAfter:
		return CutOff
	case s.Leaderless == 0 && s.Unanswered >= slowAfter:
		return Slow
	case s.DiskLow >= fullAfter && !s.Leads: // all writes go to the leader, so that member must hand on first
		return Full
	}
	return None
}

// Due returns how soon the member counts as slow if its read stays unanswered; 0 if there is nothing to wait for.
func (s Signs) Due() time.Duration {
	if s.Unanswered == 0 {
		return 0
	}
	return max(0, slowAfter-s.Unanswered)
}

// A Race is the times of two linearizable reads that began together: on this node's member, and on
// another one.
type Race struct{ Own, Other time.Duration }

// Lags reports whether the own member is the slow one. If all are slow, a move would only add work.
func (r Race) Lags() bool { return r.Own >= slowAfter && r.Other <= r.Own/2 }

// Decided returns after what time the own read lags for sure, if the other one has taken so long.
func Decided(other time.Duration) time.Duration { return max(slowAfter, 2*other) }

// keepsUp is stricter than the opposite of Lags, so that a member in between stays where it is.
func (r Race) keepsUp() bool { return r.Own < quick || r.Own <= r.Other*5/4 }

// Others says how the members of other nodes serve the process.
type Others uint8

// The values of Others.
const (
	Serve     Others = iota
	ReadsOnly        // they answer reads, and the leader is out of reach
	Fail
)

// A Judge has the state that prevents flapping between local and remote members. The zero value is ready to use.
type Judge struct {
	cause  Cause // why others serve; None while the own member serves
	passed int   // races in a row

	stay   time.Duration // the last stay of a slow member
	until  time.Time     // the end of that stay
	lagged time.Time     // when the member last lost a race
	pause  time.Duration // after the last try
	next   time.Time     // no try before
	leader uint64        // under which that pause began
}

// Cause returns why others serve the process; None if they do not.
func (j *Judge) Cause() Cause { return j.cause }

// Suspects returns why the node should try other members now, or None.
func (j *Judge) Suspects(s Signs, now time.Time) Cause {
	if s.Leader != j.leader { // behind a slow leader all members are slow, so earlier races say nothing now
		j.leader, j.pause, j.next = s.Leader, 0, time.Time{}
	}
	c := s.cause()
	if c != CutOff && now.Before(j.next) { // a member without a leader serves nothing, so no pause applies
		return None
	}
	return c
}

// Stays notes a try after which the own member still serves.
func (j *Judge) Stays(now time.Time) {
	if now.Sub(j.next) > pauseMost {
		j.pause = 0
	}
	j.pause = min(max(2*j.pause, pauseFirst), pauseMost)
	j.next = now.Add(j.pause)
}

// Leaves notes that others serve the process from now on.
func (j *Judge) Leaves(c Cause, now time.Time) {
	j.cause, j.passed = c, 0
	if c != Slow {
		return
	}
	if now.Sub(j.until) > stayMost {
		j.stay = 0
	}
	j.stay = min(max(2*j.stay, stayFirst), stayMost)
	j.until = now.Add(j.stay)
	j.lagged = now
}

// Returns reports whether the own member serves the process again. It calls race only if the answer
// or the cause depends on it.
func (j *Judge) Returns(s Signs, others Others, race func() Race, now time.Time) bool {
	c := s.cause()
	switch {
	case others == Fail || s.Leads || others == ReadsOnly && c == None:
		// The own member has at least its copy. And no other member passes writes on to it.
		j.Stays(now)
		j.cause = None
		return true
	case c == CutOff || c == Full:
		j.cause, j.passed = c, 0
	case s.Leaderless > 0, s.DiskLow > 0 && c == None:
		j.passed = 0
	case !race().keepsUp():
		j.cause, j.passed = Slow, 0
		j.lagged = now
	case now.Before(j.until):
		if now.Sub(j.lagged) >= recoveredAfter {
			j.cause = Recovered
		}
	case s.DiskLow == 0:
		j.passed++
	}
	if j.passed >= quickRuns {
		j.cause = None
	}
	return j.cause == None
}

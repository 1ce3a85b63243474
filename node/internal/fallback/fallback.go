// Package fallback decides when a node sends its etcd calls to remote members instead of its local member, and when it
// switches back. The same logic handles all three causes: the local member is cut off, it lags, or its disk is full.
// The package reads no clock and does no I/O: the caller passes in the time and its observations.
package fallback

import "time"

// A Cause says why the local member should not get the etcd calls of its own process.
type Cause uint8

// The values of Cause.
const (
	None      Cause = iota
	CutOff          // the member knows no leader
	Slow            // the member answers reads much later than another member
	Full            // the member refuses writes for lack of disk space
	Recovered       // the member is fast again, but the node must use remote members a while longer; see stayFirst
)

const (
	// These durations say how long a symptom in [Signs] must last before it counts as the Cause of the same name.
	cutOffAfter = time.Second
	slowAfter   = 500 * time.Millisecond
	fullAfter   = 3 * time.Second // long enough that a short-lived temporary file causes no fallback

	// A [Race] compares the latency of a local read with that of a remote read. RaceLimit is the timeout of both reads.
	// An unanswered read counts as having taken this long.
	RaceLimit = time.Second
	quick     = slowAfter / 2 // a local read within this time is fast enough, however fast the remote read is
	quickRuns = 3             // the node returns to the local member after this many fast local reads in a row

	// After falling back from a slow member, the node keeps using remote members for a minimum time, called the stay.
	// Without the stay the node would switch back and forth, because a member with a slow disk looks healthy as long as
	// nobody writes.
	//
	// The first stay has the length stayFirst. Each completed stay doubles the length of the next one, up to stayMost.
	// After more than stayMost without a stay, the length is reset to stayFirst.
	stayFirst = 10 * time.Second
	stayMost  = 5 * time.Minute
	// recoveredAfter is how long a slow member must be fast enough in every [Race] before its Cause changes from Slow
	// to Recovered.
	recoveredAfter = 15 * time.Second

	// The node pauses between attempts to fall back, because each attempt costs a remote member a TLS handshake. The
	// pause doubles after each attempt that leaves the node on its local member.
	pauseFirst = time.Second
	pauseMost  = 4 * time.Second
)

// Signs are what a node observes of its local member, without sending a request.
type Signs struct {
	Leaderless time.Duration // for how long the member has known no leader
	Unanswered time.Duration // for how long a linearizable read has waited
	DiskLow    time.Duration // for how long the member has refused writes for lack of disk space
	Leads      bool          // the member is the raft leader
	Leader     uint64        // the leader's raft ID; 0 if no leader is known
}

func (s Signs) cause() Cause {
	switch {
	case s.Leaderless >= cutOffAfter:
		return CutOff
	case s.Leaderless == 0 && s.Unanswered >= slowAfter:
		return Slow
	case s.DiskLow >= fullAfter && !s.Leads: // falling back from a leader is useless: all writes go through it
		return Full
	}
	return None
}

// Due returns how much longer the pending read (see Unanswered) may wait before the member counts as slow. It returns 0
// if no read is pending, or if the read has already waited that long.
func (s Signs) Due() time.Duration {
	if s.Unanswered == 0 {
		return 0
	}
	return max(0, slowAfter-s.Unanswered)
}

// A Race holds the latencies of two linearizable reads that began together: Own on the local member, and Other on a
// remote member.
type Race struct{ Own, Other time.Duration }

// Lags reports whether the local member is slow, and the remote member is at least twice as fast. If both are slow,
// falling back would only add work.
func (r Race) Lags() bool { return r.Own >= slowAfter && r.Other <= r.Own/2 }

// The function Decided returns how long the local read of a [Race] must take for [Race.Lags] to be true. The argument
// is the latency of the remote read. The caller need not wait any longer than the result for the local read.
func Decided(other time.Duration) time.Duration { return max(slowAfter, 2*other) }

// keepsUp reports whether the local member is fast enough to be used again. It is stricter than !Lags, so that a
// borderline member does not make the node switch back and forth.
func (r Race) keepsUp() bool { return r.Own < quick || r.Own <= r.Other*5/4 }

// Others says how well the remote members work for this process.
type Others uint8

// The values of Others.
const (
	Serve     Others = iota // the remote members answer reads and writes
	ReadsOnly               // the remote members answer reads, but the leader is out of reach
	Fail                    // the remote members cannot be used
)

// A Judge decides between the local member and remote members. It remembers earlier decisions, so that the node does
// not flap between the two. The zero value is ready to use.
type Judge struct {
	cause  Cause // why remote members are in use; None while the local member is in use
	passed int   // the number of races in a row in which the local member was fast enough

	stay   time.Duration // the length of the latest minimum stay on remote members; see stayFirst
	until  time.Time     // the end of that stay
	lagged time.Time     // when the local member was last too slow in a race
	pause  time.Duration // the length of the pause after the latest attempt to fall back
	next   time.Time     // the end of that pause
	leader uint64        // the raft leader when that pause began
}

// Cause returns why the process uses remote members, or None if it uses the local member.
func (j *Judge) Cause() Cause { return j.cause }

// The method Suspects returns the reason why the node should attempt to fall back to remote members now. It returns
// None if the local member looks healthy. The node pauses between attempts (see pauseFirst). During such a pause the
// result is also None, unless the member is cut off.
func (j *Judge) Suspects(s Signs, now time.Time) Cause {
	if s.Leader != j.leader {
		// The leader has changed, so allow the next attempt to fall back at once. The last attempt may have failed only
		// because the old leader was slow: a slow leader makes the remote members as slow as the local one.
		j.leader = s.Leader
		j.pause = 0
		j.next = time.Time{}
	}
	c := s.cause()
	if c != CutOff && now.Before(j.next) { // a member without a leader serves nothing, so no pause applies
		return None
	}
	return c
}

// Stays records that the node keeps its local member after an attempt to fall back. It starts the pause before the next
// attempt.
func (j *Judge) Stays(now time.Time) {
	if now.Sub(j.next) > pauseMost {
		j.pause = 0
	}
	j.pause = min(max(2*j.pause, pauseFirst), pauseMost)
	j.next = now.Add(j.pause)
}

// Leaves records that the node has fallen back to remote members, because of c.
func (j *Judge) Leaves(c Cause, now time.Time) {
	j.cause = c
	j.passed = 0
	if c != Slow {
		return
	}
	if now.Sub(j.until) > stayMost {
		j.stay = 0
	}
	// A stay is cut short if the remote members fail, as on a flapping link. That does not show that it was too short.
	if cutShort := now.Before(j.until); !cutShort {
		j.stay = min(max(2*j.stay, stayFirst), stayMost)
	}
	j.until = now.Add(j.stay)
	j.lagged = now
}

// The method Returns reports whether the node should switch back to its local member. Call it while the node uses
// remote members. It also updates the result of [Judge.Cause].
//
// The callback "race" measures the latency of one local read and one remote read. The callback is skipped if the
// arguments "s" and "others" already decide the result.
func (j *Judge) Returns(s Signs, others Others, race func() Race, now time.Time) bool {
	c := s.cause()
	onlyLocalWrites := others == ReadsOnly && c == None
	switch {
	case others == Fail || s.Leads || onlyLocalWrites:
		// Remote members are no help here. If they fail, the local member can at least answer from its own data. If the
		// local member leads, all writes must go to it anyway. If remote members can only read, a healthy local member
		// is the only way to write.
		j.Stays(now)
		j.cause = None
		return true
	case c == CutOff || c == Full:
		j.cause = c
		j.passed = 0
	case s.Leaderless > 0, s.DiskLow > 0 && c == None:
		j.passed = 0
	case !race().keepsUp():
		j.cause = Slow
		j.passed = 0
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

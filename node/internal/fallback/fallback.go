// Package fallback decides when a node sends its etcd calls to remote members instead of its local member, and when it
// switches back. The same logic handles all three causes: the local member is cut off, it lags, or its disk is full.
// The package reads no clock and does no I/O: the caller passes in the time and its observations.
package fallback

import "time"

// A Cause says why the local member should not get the etcd calls of its own process.
type Cause uint8

// The values of Cause.
const (
	None        Cause = iota
	Partitioned       // the member knows no leader
	Slow              // the member answers reads much later than another member
	DiskFull          // the member refuses writes for lack of disk space
	Recovered         // the member is fast again, but the node must use remote members a while longer; see minHoldDown
)

const (
	// These durations say how long a symptom in [Symptoms] must last before it counts as the Cause of the same name.
	partitionThreshold = time.Second
	slowThreshold      = 500 * time.Millisecond
	diskFullThreshold  = 3 * time.Second // long enough that a short-lived temporary file causes no fallback

	// A [Latencies] compares the latency of a local read with that of a remote read. ProbeTimeout is the timeout of both reads.
	// An unanswered read counts as having taken this long.
	ProbeTimeout  = time.Second
	fastThreshold = slowThreshold / 2 // a local read within this time is fast enough, however fast the remote read is
	minFastProbes = 3                 // the node returns to the local member after this many fast local reads in a row

	// After falling back from a slow member, the node keeps using remote members for a minimum time, called the stay.
	// Without the stay the node would switch back and forth, because a member with a slow disk looks healthy as long as
	// nobody writes.
	//
	// The first stay has the length minHoldDown. Each completed stay doubles the length of the next one, up to maxHoldDown.
	// After more than maxHoldDown without a stay, the length is reset to minHoldDown.
	minHoldDown = 10 * time.Second
	maxHoldDown = 5 * time.Minute
	// recoveryDelay is how long a slow member must be fast enough in every [Latencies] before its Cause changes from Slow
	// to Recovered.
	recoveryDelay = 15 * time.Second

	// The node pauses between attempts to fall back, because each attempt costs a remote member a TLS handshake. The
	// pause doubles after each attempt that leaves the node on its local member.
	minBackoff = time.Second
	maxBackoff = 4 * time.Second
)

// Symptoms are what a node observes of its local member, without sending a request.
type Symptoms struct {
	Leaderless  time.Duration // for how long the member has known no leader
	PendingRead time.Duration // for how long a linearizable read has waited
	DiskLow     time.Duration // for how long the member has refused writes for lack of disk space
	IsLeader    bool          // the member is the raft leader
	Leader      uint64        // the leader's raft ID; 0 if no leader is known
}

func (s Symptoms) cause() Cause {
	switch {
	case s.Leaderless >= partitionThreshold:
		return Partitioned
	case s.Leaderless == 0 && s.PendingRead >= slowThreshold:
		return Slow
	case s.DiskLow >= diskFullThreshold && !s.IsLeader: // falling back from a leader is useless: all writes go through it
		return DiskFull
	}
	return None
}

// UntilSlow returns how much longer the pending read (see Unanswered) may wait before the member counts as slow. It returns 0
// if no read is pending, or if the read has already waited that long.
func (s Symptoms) UntilSlow() time.Duration {
	if s.PendingRead == 0 {
		return 0
	}
	return max(0, slowThreshold-s.PendingRead)
}

// A Latencies holds the latencies of two linearizable reads that began together: Own on the local member, and Other on a
// remote member.
type Latencies struct{ Local, Remote time.Duration }

// LocalLags reports whether the local member is slow, and the remote member is at least twice as fast. If both are slow,
// falling back would only add work.
func (l Latencies) LocalLags() bool { return l.Local >= slowThreshold && l.Remote <= l.Local/2 }

// The function LagThreshold returns how long the local read of a [Latencies] must take for [Latencies.LocalLags] to be true. The argument
// is the latency of the remote read. The caller need not wait any longer than the result for the local read.
func LagThreshold(remote time.Duration) time.Duration { return max(slowThreshold, 2*remote) }

// localKeepsUp reports whether the local member is fast enough to be used again. It is stricter than !Lags, so that a
// borderline member does not make the node switch back and forth.
func (l Latencies) localKeepsUp() bool { return l.Local < fastThreshold || l.Local <= l.Remote*5/4 }

// RemoteHealth says how well the remote members work for this process.
type RemoteHealth uint8

// The values of Others.
const (
	RemoteHealthy  RemoteHealth = iota // the remote members answer reads and writes
	RemoteReadOnly                     // the remote members answer reads, but the leader is out of reach
	RemoteDown                         // the remote members cannot be used
)

// A Policy decides between the local member and remote members. It remembers earlier decisions, so that the node does
// not flap between the two. The zero value is ready to use.
type Policy struct {
	cause      Cause // why remote members are in use; None while the local member is in use
	fastProbes int   // the number of races in a row in which the local member was fast enough

	holdDown    time.Duration // the length of the latest minimum stay on remote members; see minHoldDown
	holdUntil   time.Time     // the end of that stay
	lastSlow    time.Time     // when the local member was last too slow in a race
	backoff     time.Duration // the length of the pause after the latest attempt to fall back
	nextAttempt time.Time     // the end of that pause
	leader      uint64        // the raft leader when that pause began
}

// Cause returns why the process uses remote members, or None if it uses the local member.
func (p *Policy) Cause() Cause { return p.cause }

// The method Evaluate returns the reason why the node should attempt to fall back to remote members now. It returns
// None if the local member looks healthy. The node pauses between attempts (see minBackoff). During such a pause the
// result is also None, unless the member is cut off.
func (p *Policy) Evaluate(s Symptoms, now time.Time) Cause {
	if s.Leader != p.leader {
		// The leader has changed, so allow the next attempt to fall back at once. The last attempt may have failed only
		// because the old leader was slow: a slow leader makes the remote members as slow as the local one.
		p.leader = s.Leader
		p.backoff = 0
		p.nextAttempt = time.Time{}
	}
	c := s.cause()
	if c != Partitioned && now.Before(p.nextAttempt) { // a member without a leader serves nothing, so no pause applies
		return None
	}
	return c
}

// BackOff records that the node keeps its local member after an attempt to fall back. It starts the pause before the next
// attempt.
func (p *Policy) BackOff(now time.Time) {
	if now.Sub(p.nextAttempt) > maxBackoff {
		p.backoff = 0
	}
	p.backoff = min(max(2*p.backoff, minBackoff), maxBackoff)
	p.nextAttempt = now.Add(p.backoff)
}

// RecordFallback records that the node has fallen back to remote members, because of c.
func (p *Policy) RecordFallback(c Cause, now time.Time) {
	p.cause = c
	p.fastProbes = 0
	if c != Slow {
		return
	}
	if now.Sub(p.holdUntil) > maxHoldDown {
		p.holdDown = 0
	}
	// A stay is cut short if the remote members fail, as on a flapping link. That does not show that it was too short.
	if interrupted := now.Before(p.holdUntil); !interrupted {
		p.holdDown = min(max(2*p.holdDown, minHoldDown), maxHoldDown)
	}
	p.holdUntil = now.Add(p.holdDown)
	p.lastSlow = now
}

// The method ShouldSwitchBack reports whether the node should switch back to its local member. Call it while the node uses
// remote members. It also updates the result of [Policy.Cause].
//
// The callback "race" measures the latency of one local read and one remote read. The callback is skipped if the
// arguments "s" and "others" already decide the result.
func (p *Policy) ShouldSwitchBack(s Symptoms, remote RemoteHealth, probe func() Latencies, now time.Time) bool {
	c := s.cause()
	onlyLocalWrites := remote == RemoteReadOnly && c == None
	switch {
	case remote == RemoteDown || s.IsLeader || onlyLocalWrites:
		// Remote members are no help here. If they fail, the local member can at least answer from its own data. If the
		// local member leads, all writes must go to it anyway. If remote members can only read, a healthy local member
		// is the only way to write.
		p.BackOff(now)
		p.cause = None
		return true
	case c == Partitioned || c == DiskFull:
		p.cause = c
		p.fastProbes = 0
	case s.Leaderless > 0, s.DiskLow > 0 && c == None:
		p.fastProbes = 0
	case !probe().localKeepsUp():
		p.cause = Slow
		p.fastProbes = 0
		p.lastSlow = now
	case now.Before(p.holdUntil):
		if now.Sub(p.lastSlow) >= recoveryDelay {
			p.cause = Recovered
		}
	case s.DiskLow == 0:
		p.fastProbes++
	}
	if p.fastProbes >= minFastProbes {
		p.cause = None
	}
	return p.cause == None
}

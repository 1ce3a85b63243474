// Package fallback decides when a node sends its etcd calls to remote members instead of its local member, and when it
// switches back. The same logic handles all three causes: the local member is partitioned, it lags, or its disk is
// full. The package reads no clock and does no I/O: the caller passes in the time and its observations.
package fallback

import "time"

// A Cause describes why the local member should not get the etcd calls of its own process.
type Cause uint8

// The values of Cause.
const (
	None        Cause = iota
	Partitioned       // the member knows no leader
	Slow              // the member serves reads much more slowly than another
	DiskFull          // the member refuses writes for lack of disk space
	Recovered         // the member is fast again, but the hold-down has not expired
)

const (
	// How long a symptom must last before it counts as a Cause.
	partitionThreshold = time.Second
	slowThreshold      = 500 * time.Millisecond
	diskFullThreshold  = 3 * time.Second // long enough that a short-lived temporary file causes no fallback

	// ProbeTimeout limits both reads of a latency probe. A read that fails counts as having taken this long.
	ProbeTimeout  = time.Second
	fastThreshold = slowThreshold / 2 // a local read this fast passes, whatever the remote latency
	minFastProbes = 3                 // consecutive passes needed to switch back

	// After falling back from a slow member, the node stays on remote members for a hold-down period. Otherwise it
	// would flap, because a slow disk looks healthy while nobody writes. The period doubles each time it is completed,
	// and resets after maxHoldDown without a fallback.
	minHoldDown = 10 * time.Second
	maxHoldDown = 5 * time.Minute
	// recoveryDelay is how long a member must pass every probe before its Cause changes from Slow to Recovered.
	recoveryDelay = 15 * time.Second

	// Failed attempts to fall back are retried with exponential backoff, because each costs a remote member a TLS
	// handshake.
	minBackoff = time.Second
	maxBackoff = 4 * time.Second
)

// Symptoms are what a node observes of its local member, without sending a request.
type Symptoms struct {
	Leaderless  time.Duration // for how long the member has known no leader
	PendingRead time.Duration // for how long a linearizable read has waited
	DiskLow     time.Duration // for how long the member has refused writes for lack of disk space
	IsLeader    bool
	Leader      uint64 // the leader's raft ID; 0 if no leader is known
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

// UntilSlow returns how much longer the pending read may take before the member counts as slow, or 0.
func (s Symptoms) UntilSlow() time.Duration {
	if s.PendingRead == 0 {
		return 0
	}
	return max(0, slowThreshold-s.PendingRead)
}

// Latencies is the result of a probe: two concurrent linearizable reads, on the local member and on a remote one.
type Latencies struct{ Local, Remote time.Duration }

// LocalLags reports whether the local member is slow, and the remote member is at least twice as fast. If both are
// slow, falling back would only add work.
func (l Latencies) LocalLags() bool { return l.Local >= slowThreshold && l.Remote <= l.Local/2 }

// LagThreshold returns the local latency from which [Latencies.LocalLags] is true. A probe need not wait any longer.
func LagThreshold(remote time.Duration) time.Duration { return max(slowThreshold, 2*remote) }

// localKeepsUp is stricter than !LocalLags. The hysteresis keeps a borderline member from causing flapping.
func (l Latencies) localKeepsUp() bool { return l.Local < fastThreshold || l.Local <= l.Remote*5/4 }

// RemoteHealth describes how well the remote members work for this process.
type RemoteHealth uint8

// The values of RemoteHealth.
const (
	RemoteHealthy  RemoteHealth = iota
	RemoteReadOnly              // the leader is unreachable
	RemoteDown
)

// A Policy decides between the local member and remote members. It remembers earlier decisions, so that the node does
// not flap between the two. The zero value is ready to use.
type Policy struct {
	cause      Cause // why remote members are in use; None while the local member is in use
	fastProbes int   // consecutive probes that the local member passed

	holdDown    time.Duration // the latest hold-down period
	holdUntil   time.Time
	lastSlow    time.Time // when the local member last failed a probe
	backoff     time.Duration
	nextAttempt time.Time
	leader      uint64 // the raft leader when the backoff began
}

// Cause returns why the process uses remote members, or None if it uses the local member.
func (p *Policy) Cause() Cause { return p.cause }

// Evaluate returns why the node should try to fall back now. It returns None if the local member looks healthy, and
// during a backoff unless the member is partitioned.
func (p *Policy) Evaluate(s Symptoms, now time.Time) Cause {
	if s.Leader != p.leader {
		// The leader has changed, so allow the next attempt to fall back at once. The last attempt may have failed only
		// because the old leader was slow: a slow leader makes the remote members as slow as the local one.
		p.leader = s.Leader
		p.backoff = 0
		p.nextAttempt = time.Time{}
	}
	c := s.cause()
	if c != Partitioned && now.Before(p.nextAttempt) { // a leaderless member serves nothing, so skip the backoff
		return None
	}
	return c
}

// BackOff delays the next attempt to fall back, after one that left the node on its local member.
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
	// Failing remote members, as on a flapping link, interrupt a hold-down. That does not show that it was too short.
	if interrupted := now.Before(p.holdUntil); !interrupted {
		p.holdDown = min(max(2*p.holdDown, minHoldDown), maxHoldDown)
	}
	p.holdUntil = now.Add(p.holdDown)
	p.lastSlow = now
}

// ShouldSwitchBack reports whether a node that has fallen back should use its local member again, and updates
// [Policy.Cause]. It calls probe only if s and remote do not decide the result.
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

package session

import (
	"fmt"
	"time"
)

// A leaseStatus is what the owner may assume about a lease.
type leaseStatus uint8

const (
	live    leaseStatus = iota // renewed recently: locks may be acquired
	suspect                    // a renewal has failed or is overdue: held locks stay held, but none may be acquired
	lost                       // the lease may have expired; this is final
)

// minMargin is the minimum safety margin. For a TTL below 2 s, the margin is an eighth of the TTL instead.
const minMargin = 250 * time.Millisecond

// A quorumCheck is one renewal of a lease: a linearizable read followed by a keep-alive. The keep-alive alone is not
// enough. A raft leader that was paused, and replaced meanwhile, still accepts keep-alives, although the new leader
// never sees them and lets the lease expire.
//
// The read goes through a majority, so it shows a raft term that was current at some time after the check began. The
// check is valid only if the keep-alive is answered in that term or a later term. A valid check proves that the lease
// lasts for at least one TTL from the start of the check:
//   - The leader that answered was not yet replaced when the check began. It restarted the TTL at the keep-alive.
//   - Any newer leader must take over after the check began. When it takes over, it restarts the TTL of every lease.
type quorumCheck struct {
	sent               Instant // the start of the check, just before the read was sent
	ttl                time.Duration
	readTerm, keepTerm uint64 // raft terms in the two responses
}

// leaseState is the state of one lease, as its owner sees it. It is a pure value: it has no clock and
// does no I/O.
type leaseState struct {
	ttl         time.Duration // for how long after a renewal the owner may count on the lease
	delay       time.Duration // extra time that the server adds, so that a dead holder's lock is not taken at once
	fastRenewal bool          // see renewInterval
	sent        Instant       // when the newest valid quorum check was sent
	failures    int           // failed quorum checks since then
	failedAt    Instant       // when the last quorum check failed
	expired     bool          // the lease is lost, and no later renewal can change that
}

// margin returns the safety margin: the owner stops relying on the lease this long before the TTL ends. The margin
// allows for timers that fire late, and for owner and server clocks whose speeds differ by less than 10%.
func (l leaseState) margin() time.Duration { return max(l.ttl/10, min(minMargin, l.ttl/8)) }

// deadline returns when the owner must treat everything held under the lease as lost.
func (l leaseState) deadline() Instant { return l.sent + Instant(l.ttl-l.margin()) }

// earliestExpiry returns the earliest time at which the server may expire the lease.
func (l leaseState) earliestExpiry() Instant { return l.sent + Instant(l.ttl+l.delay) }

func (l leaseState) status(now Instant) leaseStatus {
	switch {
	case l.expired || now >= l.deadline():
		return lost
	case l.failures > 0 || now-l.sent > Instant(l.ttl/2):
		return suspect
	}
	return live
}

// recordRenewal records the quorum check p, whose response arrived at now. It returns an error if p does not extend the
// lease: the deadline had passed, or a deposed raft leader handled the keep-alive.
func (l *leaseState) recordRenewal(now Instant, p quorumCheck) error {
	if l.status(now) == lost {
		l.expired = true
		return fmt.Errorf("the lease was renewed only after its deadline")
	}
	if p.keepTerm < p.readTerm {
		l.recordFailure(now)
		return fmt.Errorf("the keep-alive was answered in raft term %d, before term %d of the read", p.keepTerm, p.readTerm)
	}
	if p.sent > l.sent {
		l.sent = p.sent
		l.ttl = p.ttl
		l.failures = 0
	}
	return nil
}

func (l *leaseState) recordFailure(now Instant) {
	l.failures++
	l.failedAt = now
	if l.status(now) == lost {
		l.expired = true
	}
}

func (l *leaseState) markExpired() { l.expired = true }

// renewInterval returns the time between two successful renewals.
//
// fastRenewal is set while a lock is held under a marked lease, whose TTL may be only slightly longer than a raft
// election. No renewal succeeds during an election, so enough of the TTL must be left when one begins.
//
// A lease with only waiters uses the normal interval. Renewals are costly, and a waiter can lose only its place.
func (l leaseState) renewInterval() time.Duration {
	if l.fastRenewal {
		return l.ttl / 5
	}
	return l.ttl / 3
}

// nextRenewal returns when to send the next quorum check. The first failure is retried immediately, and further ones
// with backoff.
func (l leaseState) nextRenewal() Instant {
	if l.failures == 0 {
		return l.sent + Instant(l.renewInterval())
	}
	wait := time.Duration(l.failures-1) * 100 * time.Millisecond
	return l.failedAt + Instant(min(wait, l.renewInterval()/2, time.Second))
}

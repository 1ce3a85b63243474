package session

import (
	"fmt"
	"time"
)

// A leaseStatus is what the owner of a lease may assume about the lease. It decides whether locks and other recipes that use
// the lease may be acquired or kept.
type leaseStatus uint8

const (
	live    leaseStatus = iota // renewed recently: locks may be acquired
	suspect                    // a renewal has failed or is overdue: held locks stay held, but none may be acquired
	lost                       // the server may have ended the lease; this is final
)

// minMargin is the minimum safety margin: the owner stops relying on a lease at least this long before the server may
// end the lease. For a TTL below 2 s, the margin is an eighth of the TTL instead.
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
	readTerm, keepTerm uint64 // raft terms in the two answers
}

// leaseState is the state of one lease, as its owner sees it. It is a pure value: it has no clock and
// does no I/O.
type leaseState struct {
	ttl         time.Duration // for how long after a renewal the owner may count on the lease
	delay       time.Duration // extra time that the server adds, so that a dead holder's lock is not taken at once
	fastRenewal bool          // renew more often; see the method period
	sent        Instant       // when the newest valid quorum check was sent
	failures    int           // failed quorum checks since then
	failedAt    Instant       // when the last quorum check failed
	expired     bool          // the lease is lost, and no later renewal can change that
}

// margin returns the safety margin: the owner stops relying on the lease this long before the TTL ends. The margin
// allows for timers that fire late, and for owner and server clocks whose speeds differ by less than 10%.
func (l leaseState) margin() time.Duration { return max(l.ttl/10, min(minMargin, l.ttl/8)) }

// deadline returns the deadline: the time at which the owner must treat everything held under the lease as lost.
func (l leaseState) deadline() Instant { return l.sent + Instant(l.ttl-l.margin()) }

// earliestExpiry returns the earliest time at which the server may end the lease. It counts from the sending of the last
// successful renewal.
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

// The method "confirmed" records the lease renewal p, whose answer arrived at the time "now". It returns an error if p
// does not extend the lease: either the deadline had passed, or an outdated raft leader answered the keep-alive.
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

// recordFailure notes that a quorum check failed.
func (l *leaseState) recordFailure(now Instant) {
	l.failures++
	l.failedAt = now
	if l.status(now) == lost {
		l.expired = true
	}
}

// markExpired notes that the lease is gone on the server.
func (l *leaseState) markExpired() { l.expired = true }

// renewInterval returns the time between two renewals of the lease when all goes well.
//
// The period is shorter if l.brisk is set, which means that a lock is held under a marked lease (see Terms). The TTL of
// a marked lease is not rounded up to whole seconds, and may be only slightly longer than a raft election. No renewal
// succeeds during an election, so enough of the TTL must be left when an election begins.
//
// If only waiters use the lease, the period stays normal. Renewals are costly, and a waiter can lose only its place in
// the wait queue.
func (l leaseState) renewInterval() time.Duration {
	if l.fastRenewal {
		return l.ttl / 5
	}
	return l.ttl / 3
}

// nextRenewal returns when to send the next quorum check. Normally that is one period after the last check was sent. After the
// first failure the check is repeated at once, and after further failures at growing intervals.
func (l leaseState) nextRenewal() Instant {
	if l.failures == 0 {
		return l.sent + Instant(l.renewInterval())
	}
	wait := time.Duration(l.failures-1) * 100 * time.Millisecond
	return l.failedAt + Instant(min(wait, l.renewInterval()/2, time.Second))
}

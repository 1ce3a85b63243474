package session

import (
	"fmt"
	"time"
)

// A state is what the owner of a lease may assume about it.
type state uint8

const (
	live    state = iota // confirmed recently: claims may be granted
	suspect              // not confirmed recently: holders keep what they have, nothing is granted
	lost                 // the server may have ended the lease; this is final
)

// minMargin is how long, at least, the owner gives up a lease before the server may end it. For a TTL below 2 s, the
// margin is an eighth of the TTL instead.
const minMargin = 250 * time.Millisecond

// A quorumCheck renews a lease: it is a linearizable read followed by a keep-alive. The keep-alive alone is not enough,
// because a raft leader that was paused and replaced still accepts renewals.
//
// The read goes through a majority, so it shows which raft term was current after the check began. If the keep-alive is
// answered in that term or a later one, the leader that answered had not been replaced when the check began. Any later
// leader gives all leases their whole TTL again. So the lease lasts at least until sent + ttl.
type quorumCheck struct {
	sent               Instant // before the read was sent
	ttl                time.Duration
	readTerm, keepTerm uint64 // raft terms in the two answers
}

// life is the state of one lease, as its owner sees it. It is a pure value: it has no clock and
// does no I/O.
type life struct {
	ttl      time.Duration // as granted by the server, without delay
	delay    time.Duration // how much longer the server keeps the lease
	brisk    bool          // renew more often: the lease has a short, marked TTL (see Terms), and a lock is held under it
	sent     Instant       // when the newest valid quorum check was sent
	failures int           // failed quorum checks since then
	failedAt Instant       // when the last of them failed
	over     bool          // lost for ever
}

// margin is the time between the deadline and the earliest end of the lease. It covers late
// timers, and clocks whose rates differ by less than a tenth.
func (l life) margin() time.Duration { return max(l.ttl/10, min(minMargin, l.ttl/8)) }

// until returns the deadline: the time at which the owner must treat everything held under the lease as lost.
func (l life) until() Instant { return l.sent + Instant(l.ttl-l.margin()) }

// expires is when the server may end the lease at the earliest, counted from the sending of the last successful
// renewal.
func (l life) expires() Instant { return l.sent + Instant(l.ttl+l.delay) }

func (l life) state(now Instant) state {
	switch {
	case l.over || now >= l.until():
		return lost
	case l.failures > 0 || now-l.sent > Instant(l.ttl/2):
		return suspect
	}
	return live
}

// confirmed records a quorum check that was answered at now. It returns an error if the check does not count.
func (l *life) confirmed(now Instant, p quorumCheck) error {
	if l.state(now) == lost {
		l.over = true
		return fmt.Errorf("the lease was renewed only after its deadline")
	}
	if p.keepTerm < p.readTerm {
		l.failed(now)
		return fmt.Errorf("the keep-alive was answered in raft term %d, before term %d of the read", p.keepTerm, p.readTerm)
	}
	if p.sent > l.sent {
		l.sent = p.sent
		l.ttl = p.ttl
		l.failures = 0
	}
	return nil
}

// failed notes that a quorum check failed.
func (l *life) failed(now Instant) {
	l.failures++
	l.failedAt = now
	if l.state(now) == lost {
		l.over = true
	}
}

// ended notes that the lease is gone on the server.
func (l *life) ended() { l.over = true }

// period is the time between two renewals of the lease when all goes well. l.brisk says that a lock is held under a
// lease whose TTL is little longer than a raft election. Such a lease is renewed more often, so that enough of the TTL
// is left when an election begins. A mere waiter's lease is not, because renewals are costly and a waiter can lose only
// its place in the queue.
func (l life) period() time.Duration {
	if l.brisk {
		return l.ttl / 5
	}
	return l.ttl / 3
}

// next is when to send the next quorum check: a period after the last one. After a failure it is sent at once, then at
// growing intervals.
func (l life) next() Instant {
	if l.failures == 0 {
		return l.sent + Instant(l.period())
	}
	wait := time.Duration(l.failures-1) * 100 * time.Millisecond
	return l.failedAt + Instant(min(wait, l.period()/2, time.Second))
}

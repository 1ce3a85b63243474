package session

import (
	"context"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/leasemark"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
)

// putMark tells the raft leader the exact TTL of a session. The session does not wait for that: from the
// grant on it relies on no more than the mark will say. Until the mark arrives, the lease only ends later.
func (k *Keeper) putMark(s *Session) {
	ctx, cancel := s.Bind(k.e.Context)
	defer cancel()
	m := leasemark.Mark{Lease: int64(s.ID), TTL: k.TTL + k.Delay}
	for try := 1; ; try++ {
		tctx, cancel := context.WithTimeout(ctx, attemptTimeout(try))
		sent := k.e.Clock.Now()
		_, err := k.e.Etcd.Put(space.Reserve(tctx), m.Key(), m.Value(), clientv3.WithLease(s.ID))
		cancel()
		switch {
		case err == nil:
			k.recordLatency(sent)
			return
		case IsDenied(err):
			k.e.Log.Warn("if this process dies, its locks expire later than their TTL says: this user may not write below "+leasemark.Root, "error", err)
			return
		case IsLeaseNotFound(err), !wait.Backoff(ctx, try):
			return
		}
	}
}

// latencyStats is what a keeper knows about the speed of the cluster.
type latencyStats struct {
	mu      sync.Mutex
	last    time.Duration // of the last answer
	advised time.Duration // the longest TTL that a warning has named for slow answers
}

// recordLatency notes that a request of a marked lease was answered, and warns if the TTL is too short for
// such answers. One slow answer says nothing: it may have waited for an election.
func (k *Keeper) recordLatency(sent Instant) {
	if !k.Marked {
		return
	}
	took := time.Duration(k.e.Clock.Now() - sent)
	a := &k.latency
	a.mu.Lock()
	fasterOfTwo := min(took, a.last)
	a.last = took
	minTTL := minTTLForLatency(fasterOfTwo)
	warn := minTTL > max(k.TTL, a.advised)
	a.advised = max(a.advised, minTTL)
	a.mu.Unlock()
	if warn {
		k.e.OnShortTTL(fmt.Sprintf("a TTL of %v may be lost while all machines are running: requests take %v, because the disks are slow or the machines are busy; use a TTL of %v or more",
			k.TTL, fasterOfTwo.Round(time.Millisecond), minTTL))
	}
}

// checkElectionTimeout warns if the TTL is too short to outlast an election of raft.
func (k *Keeper) checkElectionTimeout() {
	if minTTL := minTTLForElection(k.e.ElectionTimeout); k.Marked && k.TTL < minTTL {
		k.e.OnShortTTL(fmt.Sprintf("a TTL of %v may be lost when another machine fails: raft's election timeout is %v; use a TTL of %v or more, or set the election timeout of all nodes to %v or less",
			k.TTL, k.e.ElectionTimeout, minTTL, (k.TTL * 2 / 5).Truncate(time.Millisecond)))
	}
}

// minTTLForElection is the least TTL that outlasts an election. That takes up to two timeouts. The rest is for the margin,
// and for the age of the last quorum check.
func minTTLForElection(timeout time.Duration) time.Duration { return timeout * 5 / 2 }

// minTTLForLatency is the least TTL for answers that take so long, in steps of half a second. A deadline must cover two
// quorum checks, and each may wait for several syncs of the disk.
func minTTLForLatency(took time.Duration) time.Duration {
	return (8*took + leasemark.Least - 1).Truncate(leasemark.Least)
}

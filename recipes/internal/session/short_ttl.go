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

// putMark stores the session's exact TTL for the raft leader. The session does not wait for it: it relies on the short
// TTL from the grant on, and a missing mark only makes the lease expire later.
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
			k.e.Log.Warn("if this process dies, its locks expire later than their TTL says: this user may not write below "+leasemark.Root, "err", err)
			return
		case IsLeaseNotFound(err), !wait.Backoff(ctx, try):
			return
		}
	}
}

// latencyStats tracks the latency of a keeper's requests.
type latencyStats struct {
	mu      sync.Mutex
	last    time.Duration // of the last response
	advised time.Duration // the longest TTL that a warning has recommended
}

// recordLatency warns if a marked lease's TTL is too short for the observed latency. One slow response is ignored,
// since it may have waited for an election.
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
		k.e.OnShortTTL(fmt.Sprintf("a TTL of %v may be lost while all machines are running: requests take %v, "+
			"because the disks are slow or the machines are busy; use a TTL of %v or more",
			k.TTL, fasterOfTwo.Round(time.Millisecond), minTTL))
	}
}

// checkElectionTimeout warns if the TTL is too short to outlast a raft election.
func (k *Keeper) checkElectionTimeout() {
	if minTTL := minTTLForElection(k.e.ElectionTimeout); k.Marked && k.TTL < minTTL {
		k.e.OnShortTTL(fmt.Sprintf("a TTL of %v may be lost when another machine fails: raft's election timeout is %v; "+
			"use a TTL of %v or more, or set the election timeout of all nodes to %v or less",
			k.TTL, k.e.ElectionTimeout, minTTL, (k.TTL * 2 / 5).Truncate(time.Millisecond)))
	}
}

// minTTLForElection returns the shortest TTL that outlasts an election, which takes up to two timeouts. The remainder
// covers the margin and the age of the last quorum check.
func minTTLForElection(timeout time.Duration) time.Duration { return timeout * 5 / 2 }

// minTTLForLatency returns the shortest TTL for that latency, in steps of half a second. A deadline must cover two
// quorum checks, and each may wait for several fsyncs.
func minTTLForLatency(took time.Duration) time.Duration {
	return (8*took + leasemark.MinTTL - 1).Truncate(leasemark.MinTTL)
}

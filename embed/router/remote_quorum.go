package router

import (
	"context"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/connectivity"

	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/internal/wait"
)

// A Remote has a read path and a write path, and keeps a record for each. Linearizable reads confirm the quorum, and
// responses from the leader confirm the write path. The process's own calls supply both. The Remote adds probes only
// while a call is overdue, or after a long idle time.

// quorumCheckKey is the key that probes read. It is never written: a linearizable read needs a quorum regardless.
var quorumCheckKey = []byte("/quorate/v1/sys/proof")

const (
	// checkDelay is how long an overdue call may still confirm the quorum itself, and the time between two probes.
	checkDelay = time.Second
	// idleSlack lets a read that the process makes every idleCheckInterval come before the Remote's own.
	idleSlack = 250 * time.Millisecond
)

// A Reacher is a [Members] that can reach the leader's node without a new connection. So machines that never write need
// no permit for a connection at the leader.
type Reacher interface {
	// Reach returns nil if the node whose member leads answers. ask is as for Lead.
	Reach(ctx context.Context, ask func(context.Context) (uint64, error)) error
}

// Fact returns the quorum state of the process while u serves it.
func (rc *Remote) Fact() majority.Fact {
	f := mergeStates(rc.reads.State(), rc.writes.State(), rc.client.ActiveConnection().GetState() == connectivity.Ready, time.Now())
	if at := rc.lastWrite.Load(); at != nil {
		f.Wrote = *at
	}
	return f
}

// mergeStates combines the records of both paths. connected is true if there is a connection for reads.
func mergeStates(reads, writes majority.State, connected bool, now time.Time) majority.Fact {
	f := reads.Fact()
	if writes.Lost && writes.RequestedAt.Before(f.Proven) {
		f.Proven = writes.RequestedAt
	}
	switch {
	case f.Lost != nil && !connected:
		f.Lost = majority.ErrNoMember
	case f.Lost != nil || !writes.Lost:
	case now.Sub(reads.Regained) < majority.Timeout: // the majority is just back, and the write path may be open
		f.Lost = majority.ErrUnreachable
	default:
		f.Lost = majority.ErrLeaderUnreachable
	}
	return f
}

// quorumPeriod is the period in which a Remote's quorum stays confirmed.
type quorumPeriod struct {
	mu     sync.Mutex
	ctx    context.Context // cancelled while the quorum is lost
	cancel context.CancelFunc
}

func (rc *Remote) onQuorumChange() {
	c := &rc.quorum
	c.mu.Lock()
	if rc.reads.State().Lost || rc.writes.State().Lost {
		c.cancel()
	} else if c.ctx.Err() != nil {
		c.ctx, c.cancel = context.WithCancel(rc.ctx)
	}
	c.mu.Unlock()
	if rt := rc.router.Load(); rt != nil {
		rt.onQuorumChange()
	}
}

// withQuorum returns a context that is also cancelled when the quorum is lost. A member without a leader cancels the
// watches that require one. If no member is reachable, the Remote has to do that.
func (rc *Remote) withQuorum(ctx context.Context) (context.Context, func()) {
	rc.quorum.mu.Lock()
	defer rc.quorum.mu.Unlock()
	ctx, cancel := wait.MergeCancel(ctx, rc.quorum.ctx)
	if rc.quorum.ctx.Err() != nil {
		cancel() // MergeCancel would do that only a moment later
	}
	return ctx, cancel
}

// Refresh starts a quorum check in the background, if the last confirmation is older than majority.Timeout.
func (rc *Remote) Refresh() {
	if s := rc.reads.State(); s.RequestedAt.IsZero() && time.Since(s.Proven) >= majority.Timeout {
		wait.Signal(rc.checkRequested)
	}
}

// SuspectWritePath marks the write path as suspect. The Remote then probes the leader until it responds.
func (rc *Remote) SuspectWritePath() {
	rc.writes.RecordRequest()
	wait.Signal(rc.writeOverdue)
	rc.suspectReadPath() // without a majority there is no leader, and the write path is not to blame
}

func (rc *Remote) suspectReadPath() {
	rc.reads.RecordRequest()
	wait.Signal(rc.readOverdue)
}

// Read makes one linearizable read.
func (rc *Remote) Read(ctx context.Context) error {
	_, err := rc.calls.KV.Range(ctx, &pb.RangeRequest{Key: quorumCheckKey, CountOnly: true})
	return err
}

// ProveWay checks the write path. It returns nil if the leader responds, or has just done so. Its error wraps
// majority.ErrLeaderUnreachable.
func (rc *Remote) ProveWay(ctx context.Context) (err error) {
	if s := rc.writes.State(); s.RequestedAt.IsZero() && time.Since(s.Proven) < checkDelay {
		return nil
	}
	if r, ok := rc.members.(Reacher); ok && rc.leaderConn.GetState() == connectivity.Idle {
		done := rc.whileOverdue(func(time.Time) { rc.SuspectWritePath() })
		if err = r.Reach(ctx, rc.Leader); err == nil {
			rc.writes.Proved()
		}
		done()
	} else {
		// Only the leader answers a renewal, also for a lease that does not exist. A renewal changes
		// nothing and needs no space, so a leader that is busy or full answers too.
		_, err = callLeader(ctx, rc, func(ctx context.Context) (*pb.LeaseKeepAliveResponse, error) { return rc.leases.renew(ctx, 0) })
	}
	if err != nil {
		rc.SuspectWritePath()
		return fmt.Errorf("%w: %w", majority.ErrLeaderUnreachable, err)
	}
	return nil
}

// monitorReadPath probes while the quorum is unconfirmed, and after idleCheckInterval without a read. Otherwise a
// process that only watches would not notice that its member hangs.
func (rc *Remote) monitorReadPath() {
	idle := time.NewTimer(idleCheckInterval)
	defer idle.Stop()
	for {
		select {
		case <-rc.ctx.Done():
			return
		case <-rc.readOverdue:
			wait.Sleep(rc.ctx, checkDelay)
		case <-rc.checkRequested:
			rc.reads.RecordRequest()
		case <-idle.C:
			if time.Since(rc.reads.State().Proven) >= idleCheckInterval {
				rc.reads.RecordRequest()
			}
		}
		rc.probeIfPending(&rc.reads, rc.Read)
		if s := rc.reads.State(); s.RequestedAt.IsZero() {
			idle.Reset(time.Until(s.Proven.Add(idleCheckInterval + idleSlack)))
		} else {
			wait.Signal(rc.readOverdue)
		}
	}
}

// monitorWritePath probes the leader while the write path is unconfirmed.
func (rc *Remote) monitorWritePath() {
	for {
		select {
		case <-rc.ctx.Done():
			return
		case <-rc.writeOverdue:
		}
		if wait.Sleep(rc.ctx, checkDelay) {
			rc.probeIfPending(&rc.writes, rc.ProveWay) // a failure signals writeOverdue
		}
	}
}

func (rc *Remote) probeIfPending(r *majority.Record, probe func(context.Context) error) {
	if !r.State().RequestedAt.IsZero() {
		ctx, cancel := context.WithTimeout(rc.ctx, dialTimeout)
		defer cancel()
		probe(ctx) // the record has the outcome
	}
}

package clientslot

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

// An Uplink has a read path and a write path, and keeps a record for each. Linearizable reads confirm the quorum, and
// responses from the leader confirm the write path. The process's own calls supply both. The Uplink adds probes only
// while a call is overdue, or after a long idle time.

// quorumCheckKey is the key that probes read. It is never written: a linearizable read needs a quorum regardless.
var quorumCheckKey = []byte("/quorate/v1/sys/proof")

const (
	// checkDelay is how long an overdue call may still confirm the quorum itself, and the time between two probes.
	checkDelay = time.Second
	// idleSlack lets a read that the process makes every idleCheckInterval come before the Uplink's own.
	idleSlack = 250 * time.Millisecond
)

// A Reacher is a [Members] that can reach the leader's node without a new connection. So machines that never write need
// no permit for a connection at the leader.
type Reacher interface {
	// Reach returns nil if the node whose member leads answers. ask is as for Lead.
	Reach(ctx context.Context, ask func(context.Context) (uint64, error)) error
}

// Fact returns the quorum state of the process while u serves it.
func (u *Uplink) Fact() majority.Fact {
	f := mergeStates(u.reads.Look(), u.writes.Look(), u.client.ActiveConnection().GetState() == connectivity.Ready, time.Now())
	if at := u.lastWrite.Load(); at != nil {
		f.Wrote = *at
	}
	return f
}

// mergeStates combines the records of both paths. connected is true if there is a connection for reads.
func mergeStates(reads, writes majority.State, connected bool, now time.Time) majority.Fact {
	f := reads.Fact()
	if writes.Lost && writes.Asked.Before(f.Proven) {
		f.Proven = writes.Asked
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

// quorumPeriod is the period in which an Uplink's quorum stays confirmed.
type quorumPeriod struct {
	mu     sync.Mutex
	ctx    context.Context // cancelled while the quorum is lost
	cancel context.CancelFunc
}

func (u *Uplink) onQuorumChange() {
	c := &u.quorum
	c.mu.Lock()
	if u.reads.Look().Lost || u.writes.Look().Lost {
		c.cancel()
	} else if c.ctx.Err() != nil {
		c.ctx, c.cancel = context.WithCancel(u.ctx)
	}
	c.mu.Unlock()
	if s := u.router.Load(); s != nil {
		s.onQuorumChange()
	}
}

// withQuorum returns a context that is also cancelled when the quorum is lost. A member without a leader cancels the
// watches that require one. If no member is reachable, the Uplink has to do that.
func (u *Uplink) withQuorum(ctx context.Context) (context.Context, func()) {
	u.quorum.mu.Lock()
	defer u.quorum.mu.Unlock()
	ctx, cancel := wait.MergeCancel(ctx, u.quorum.ctx)
	if u.quorum.ctx.Err() != nil {
		cancel() // MergeCancel would do that only a moment later
	}
	return ctx, cancel
}

// Refresh starts a quorum check in the background, if the last confirmation is older than majority.Timeout.
func (u *Uplink) Refresh() {
	if s := u.reads.Look(); s.Asked.IsZero() && time.Since(s.Proven) >= majority.Timeout {
		wait.Signal(u.checkRequested)
	}
}

// DoubtWay marks the write path as suspect. The Uplink then probes the leader until it responds.
func (u *Uplink) DoubtWay() {
	u.writes.Asked()
	wait.Signal(u.writeOverdue)
	u.suspectReadPath() // without a majority there is no leader, and the write path is not to blame
}

func (u *Uplink) suspectReadPath() {
	u.reads.Asked()
	wait.Signal(u.readOverdue)
}

// Read makes one linearizable read.
func (u *Uplink) Read(ctx context.Context) error {
	_, err := u.calls.KV.Range(ctx, &pb.RangeRequest{Key: quorumCheckKey, CountOnly: true})
	return err
}

// ProveWay checks the write path. It returns nil if the leader responds, or has just done so. Its error wraps
// majority.ErrLeaderUnreachable.
func (u *Uplink) ProveWay(ctx context.Context) (err error) {
	if s := u.writes.Look(); s.Asked.IsZero() && time.Since(s.Proven) < checkDelay {
		return nil
	}
	if r, ok := u.members.(Reacher); ok && u.leaderConn.GetState() == connectivity.Idle {
		done := u.whileOverdue(func(time.Time) { u.DoubtWay() })
		if err = r.Reach(ctx, u.Leader); err == nil {
			u.writes.Proved()
		}
		done()
	} else {
		// Only the leader answers a renewal, also for a lease that does not exist. A renewal changes
		// nothing and needs no space, so a leader that is busy or full answers too.
		_, err = callLeader(ctx, u, func(ctx context.Context) (*pb.LeaseKeepAliveResponse, error) { return u.leases.renew(ctx, 0) })
	}
	if err != nil {
		u.DoubtWay()
		return fmt.Errorf("%w: %w", majority.ErrLeaderUnreachable, err)
	}
	return nil
}

// monitorReadPath probes while the quorum is unconfirmed, and after idleCheckInterval without a read. Otherwise a
// process that only watches would not notice that its member hangs.
func (u *Uplink) monitorReadPath() {
	idle := time.NewTimer(idleCheckInterval)
	defer idle.Stop()
	for {
		select {
		case <-u.ctx.Done():
			return
		case <-u.readOverdue:
			wait.Sleep(u.ctx, checkDelay)
		case <-u.checkRequested:
			u.reads.Asked()
		case <-idle.C:
			if time.Since(u.reads.Look().Proven) >= idleCheckInterval {
				u.reads.Asked()
			}
		}
		u.probeIfPending(&u.reads, u.Read)
		if s := u.reads.Look(); s.Asked.IsZero() {
			idle.Reset(time.Until(s.Proven.Add(idleCheckInterval + idleSlack)))
		} else {
			wait.Signal(u.readOverdue)
		}
	}
}

// monitorWritePath probes the leader while the write path is unconfirmed.
func (u *Uplink) monitorWritePath() {
	for {
		select {
		case <-u.ctx.Done():
			return
		case <-u.writeOverdue:
		}
		if wait.Sleep(u.ctx, checkDelay) {
			u.probeIfPending(&u.writes, u.ProveWay) // a failure signals writeOverdue
		}
	}
}

func (u *Uplink) probeIfPending(r *majority.Record, probe func(context.Context) error) {
	if !r.Look().Asked.IsZero() {
		ctx, cancel := context.WithTimeout(u.ctx, dialTimeout)
		defer cancel()
		probe(ctx) // the record has the outcome
	}
}

package inprocess

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"google.golang.org/grpc/metadata"

	"github.com/quorate/quorate/internal/wait"
)

// clientv3.WithRequireLeader makes a call fail with ErrNoLeader, rather than wait, while its member knows no raft
// leader. etcd's server does that for calls on the socket. This file applies the server's rules and clientv3's rules to
// in-process calls.

// maxLeaderWait is how long clientv3 retries a refused call that is safe to retry.
const maxLeaderWait = 2500 * time.Millisecond

// RequiresLeader reports whether ctx comes from clientv3.WithRequireLeader.
func RequiresLeader(ctx context.Context) bool {
	md, ok := metadata.FromOutgoingContext(ctx)
	if !ok {
		return false
	}
	v := md.Get(rpctypes.MetadataRequireLeaderKey)
	return len(v) > 0 && v[0] == rpctypes.MetadataHasLeader
}

// checkLeader fails if ctx requires a leader and there is none.
func (c Caller) checkLeader(ctx context.Context) error {
	if c.server == nil || c.server.Leader() != 0 || !RequiresLeader(ctx) {
		return nil
	}
	return rpctypes.ErrGRPCNoLeader
}

// awaitLeader is like checkLeader, but first waits up to maxLeaderWait for a leader.
func (c Caller) awaitLeader(ctx context.Context) error {
	for deadline := time.Now().Add(maxLeaderWait); ; {
		err := c.checkLeader(ctx)
		if err == nil || time.Now().After(deadline) {
			return err
		}
		if !wait.Sleep(ctx, MinBackoff) {
			return ctx.Err()
		}
	}
}

// leaderLoss cancels the streams that require a leader after several election timeouts without one.
type leaderLoss struct{ leaderships }

// Run checks for a leader once per election timeout, as etcd does for the streams on the socket.
func (l *leaderLoss) Run(memberCtx context.Context, s *etcdserver.EtcdServer, electionTimeout time.Duration) {
	for leaderless := 0; wait.Sleep(memberCtx, electionTimeout); {
		if s.Leader() != 0 {
			leaderless = 0
			continue
		}
		leaderless++
		if leaderless%leaderlessElections == 0 {
			l.advance(memberCtx).cancel(rpctypes.ErrGRPCNoLeader)
		}
	}
}

// WrapContext returns ctx unless it requires a leader. Otherwise the result is also cancelled, with ErrNoLeader as its
// cause, after several election timeouts without a leader.
func (l *leaderLoss) WrapContext(ctx context.Context) context.Context {
	if l == nil || !RequiresLeader(ctx) {
		return ctx
	}
	ctx, cancel := context.WithCancelCause(ctx)
	lost := l.current.Load().ctx
	stop := context.AfterFunc(lost, func() { cancel(context.Cause(lost)) })
	context.AfterFunc(ctx, func() { stop() })
	return ctx
}

func IncomingRequiresLeader(ctx context.Context) bool {
	v := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)
	return len(v) > 0 && v[0] == rpctypes.MetadataHasLeader
}

package inprocess

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"google.golang.org/grpc/metadata"

	"github.com/quorate/quorate/internal/wait"
)

// clientv3.WithRequireLeader makes a call fail with ErrNoLeader, rather than wait, while
// its member knows no raft leader. etcd's server does that for calls on the socket. This
// file applies the server's rules and clientv3's rules to in-process calls.

// leaderMaxWait is how long clientv3 retries a refused call that is safe to retry.
const leaderMaxWait = 2500 * time.Millisecond

// RequiresLeader reports whether ctx comes from clientv3.WithRequireLeader.
func RequiresLeader(ctx context.Context) bool {
	md, ok := metadata.FromOutgoingContext(ctx)
	if !ok {
		return false
	}
	v := md.Get(rpctypes.MetadataRequireLeaderKey)
	return len(v) > 0 && v[0] == rpctypes.MetadataHasLeader
}

// leader refuses a call if the call requires a leader and there is no leader.
func (c Caller) leader(ctx context.Context) error {
	if c.server == nil || c.server.Leader() != 0 || !RequiresLeader(ctx) {
		return nil
	}
	return rpctypes.ErrGRPCNoLeader
}

// awaitLeader is like leader, but first waits up to leaderMaxWait for a leader.
func (c Caller) awaitLeader(ctx context.Context) error {
	for end := time.Now().Add(leaderMaxWait); ; {
		err := c.leader(ctx)
		if err == nil || time.Now().After(end) {
			return err
		}
		if !wait.Sleep(ctx, FirstPause) {
			return ctx.Err()
		}
	}
}

// absences ends the streams that require a leader when there has been no leader for several
// election timeouts.
type absences struct{ leaderships }

// Follow checks for a leader once per election timeout, as etcd does for the streams on the
// socket.
func (a *absences) Follow(life context.Context, s *etcdserver.EtcdServer, election time.Duration) {
	for absent := 0; wait.Sleep(life, election); {
		if s.Leader() != 0 {
			absent = 0
			continue
		}
		absent++
		if absent%leaderlessElections == 0 {
			a.next(life).end(rpctypes.ErrGRPCNoLeader)
		}
	}
}

// Bound returns ctx. If ctx requires a leader, the result also ends after several election
// timeouts without a leader, with ErrNoLeader as its cause.
func (a *absences) Bound(ctx context.Context) context.Context {
	if a == nil || !RequiresLeader(ctx) {
		return ctx
	}
	ctx, end := context.WithCancelCause(ctx)
	absence := a.now.Load().ctx
	forget := context.AfterFunc(absence, func() { end(context.Cause(absence)) })
	context.AfterFunc(ctx, func() { forget() })
	return ctx
}

func IncomingRequiresLeader(ctx context.Context) bool {
	v := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)
	return len(v) > 0 && v[0] == rpctypes.MetadataHasLeader
}

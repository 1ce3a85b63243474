package embed

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/internal/wait"
)

// Before its first quorum, such as after a power failure, a member serves some socket requests from its own disk:
// serializable reads (clientv3.WithSerializable, or --consistency=s in etcdctl), its status, and snapshots. All other
// requests wait for the quorum, as in-process calls do.

// errNoQuorumYet has a gRPC code that clients do not retry automatically, and do not treat as a permanent
// refusal.
var errNoQuorumYet = status.Error(codes.Aborted, rpctypes.ErrNoLeader.Error()+
	": this member has had no quorum since it started, so the request had no effect; serializable reads still work (etcdctl get --consistency=s)")

// awaitQuorum waits until the member can serve req. It gives up before the caller's deadline, so that the caller
// learns the reason.
func (m *Member) awaitQuorum(ctx context.Context, req any) error {
	if m.hadQuorum() || isLocal(req) {
		return nil
	}
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, time.Until(deadline)*3/4, errNoQuorumYet)
		defer cancel()
	}
	select {
	case <-m.gates.Quota.Srv.Load().ReadyNotify():
		return nil
	case <-m.ctx.Done():
		return rpctypes.ErrGRPCStopped
	case <-ctx.Done():
		if err := context.Cause(ctx); err == errNoQuorumYet {
			return err
		}
		return status.FromContextError(ctx.Err()).Err()
	}
}

// quorumGatedStream is a stream whose requests wait for the quorum.
type quorumGatedStream struct {
	grpc.ServerStream
	m *Member
}

func (s quorumGatedStream) RecvMsg(req any) error {
	if err := s.ServerStream.RecvMsg(req); err != nil {
		return err
	}
	return s.m.awaitQuorum(s.Context(), req)
}

// hadQuorum reports whether the member has had a quorum. It also returns true
// before gates.Quota.Srv is set: only etcd's own listeners can deliver a request
// that early, and they serve only after a quorum.
func (m *Member) hadQuorum() bool {
	s := m.gates.Quota.Srv.Load()
	return s == nil || wait.Closed(s.ReadyNotify())
}

// isLocal reports whether a member can serve req without its peers.
func isLocal(req any) bool {
	switch r := req.(type) {
	case *pb.RangeRequest:
		return r.Serializable
	case *pb.TxnRequest:
		return isLocalTxn(r)
	case *pb.MemberListRequest:
		return !r.Linearizable
	case *pb.StatusRequest, *pb.HashRequest, *pb.HashKVRequest, *pb.DefragmentRequest, *healthpb.HealthCheckRequest, *healthpb.HealthListRequest:
		return true
	}
	return false
}

func isLocalTxn(t *pb.TxnRequest) bool {
	for _, ops := range [][]*pb.RequestOp{t.GetSuccess(), t.GetFailure()} {
		for _, op := range ops {
			if r := op.GetRequestRange(); r == nil || !r.Serializable {
				return false
			}
		}
	}
	return len(t.GetSuccess())+len(t.GetFailure()) > 0
}

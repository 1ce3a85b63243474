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
)

// Until a member has had its first quorum, after a power cut say, it answers on its socket what it
// can from its own disk: reads that ask for no more (clientv3.WithSerializable, which etcdctl calls
// --consistency=s), its status, and a snapshot. All else waits for the quorum, as calls in process do.

// errAlone has a code that clients do not repeat by themselves, and that is no refusal for good.
var errAlone = status.Error(codes.Aborted, rpctypes.ErrNoLeader.Error()+
	": this member has found no majority since its start, and has done nothing; it answers reads of its own copy (etcdctl get --consistency=s)")

// awaitQuorum waits until the member can answer a request on the socket. Of the caller's time it
// leaves some, so that the caller hears what it waited for.
func (m *Member) awaitQuorum(ctx context.Context, req any) error {
	if m.hadQuorum() || isLocal(req) {
		return nil
	}
	if last, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, time.Until(last)*3/4, errAlone)
		defer cancel()
	}
	select {
	case <-m.gates.Quota.Srv.Load().ReadyNotify():
		return nil
	case <-m.life.Done():
		return rpctypes.ErrGRPCStopped
	case <-ctx.Done():
		if err := context.Cause(ctx); err == errAlone {
			return err
		}
		return status.FromContextError(ctx.Err()).Err()
	}
}

// awaiting is a stream whose requests wait for the quorum.
type awaiting struct {
	grpc.ServerStream
	m *Member
}

func (s awaiting) RecvMsg(req any) error {
	if err := s.ServerStream.RecvMsg(req); err != nil {
		return err
	}
	return s.m.awaitQuorum(s.Context(), req)
}

// hadQuorum is true where etcd itself serves: it does so only then.
func (m *Member) hadQuorum() bool {
	s := m.gates.Quota.Srv.Load()
	return s == nil || isClosed(s.ReadyNotify())
}

// isLocal tells whether a member answers a request without any other.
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

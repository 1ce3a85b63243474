package embed

import (
	"context"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/wait"
)

// In etcd, a learner refuses everything on its socket except local reads. Here a learner
// serves the processes of its machine like any other member, and forwards to the raft leader
// in the same way. learnerUnary and learnerStream run before the interceptor in which etcd
// refuses, and bypass it.

func (m *Member) learnerUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if !m.isLearner() {
		return next(ctx, req)
	}
	for _, d := range socketServices {
		if name, ok := strings.CutPrefix(info.FullMethod, "/"+d.ServiceName+"/"); ok {
			for _, method := range d.Methods {
				if method.MethodName != name {
					continue
				}
				if inprocess.IncomingRequiresLeader(ctx) && m.srv.Leader() == 0 {
					return nil, rpctypes.ErrGRPCNoLeader
				}
				return m.admitUnary(ctx, req, info, func(ctx context.Context, req any) (any, error) {
					return method.Handler(info.Server, ctx, func(to any) error { return inprocess.CopyMessage(to, req) }, nil)
				})
			}
		}
	}
	return next(ctx, req)
}

func (m *Member) learnerStream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	ss = m.streamAfterHandover(ss, info.FullMethod)
	if m.ctx.Err() != nil { // etcd might respond with "no leader", after which clients do not reconnect
		return rpctypes.ErrGRPCStopped
	}
	if !m.isLearner() {
		return next(srv, ss)
	}
	for _, d := range socketServices {
		if name, ok := strings.CutPrefix(info.FullMethod, "/"+d.ServiceName+"/"); ok {
			for _, s := range d.Streams {
				if s.StreamName == name {
					return m.interceptStream(srv, m.enforceRequireLeader(ss), info, s.Handler)
				}
			}
		}
	}
	return next(srv, ss)
}

var socketServices = []*grpc.ServiceDesc{
	&pb.KV_ServiceDesc, &pb.Watch_ServiceDesc, &pb.Lease_ServiceDesc, &pb.Cluster_ServiceDesc, &pb.Maintenance_ServiceDesc, &pb.Auth_ServiceDesc,
	&v3lockpb.Lock_ServiceDesc, &v3electionpb.Election_ServiceDesc,
}

func (m *Member) isLearner() bool {
	// The order matters: IsLearner panics while the member is not in its own list.
	return wait.Closed(m.running) && m.srv.IsMemberExist(m.srv.MemberID()) && m.srv.IsLearner()
}

// enforceRequireLeader makes a stream that requires a leader fail after several election timeouts without one.
func (m *Member) enforceRequireLeader(ss grpc.ServerStream) grpc.ServerStream {
	if !inprocess.IncomingRequiresLeader(ss.Context()) {
		return ss
	}
	md, _ := metadata.FromIncomingContext(ss.Context())
	return &contextStream{ServerStream: ss, ctx: requireLeaderContext{m.gates.LeaderLoss.WrapContext(metadata.NewOutgoingContext(ss.Context(), md))}}
}

// requireLeaderContext returns ErrNoLeader from Err if it was cancelled for lack of a leader, as etcd's stream
// contexts do.
type requireLeaderContext struct{ context.Context }

func (c requireLeaderContext) Err() error {
	if context.Cause(c.Context) == rpctypes.ErrGRPCNoLeader {
		return rpctypes.ErrGRPCNoLeader
	}
	return c.Context.Err()
}

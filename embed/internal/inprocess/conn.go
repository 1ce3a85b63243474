package inprocess

import (
	"context"
	"errors"
	"net"

	"github.com/quorate/quorate/internal/admit"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// defaultEndpoint is the endpoint of clients whose member has no socket.
const defaultEndpoint = "in-process"

// NewForwardingClient returns an etcd client that lasts until parent is done. Its connection never dials, and forwards
// all calls to target. Services made by clientv3.NewKV and the like use that connection. The caller must set the
// client's own services.
func NewForwardingClient(parent context.Context, log *zap.Logger, target grpc.ClientConnInterface) *clientv3.Client {
	options := []grpc.DialOption{
		grpc.WithUnaryInterceptor(func(
			ctx context.Context, method string, in, out any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, o ...grpc.CallOption,
		) error {
			return target.Invoke(ctx, method, in, out, o...)
		}),
		grpc.WithStreamInterceptor(func(
			ctx context.Context, d *grpc.StreamDesc, _ *grpc.ClientConn, method string, _ grpc.Streamer, o ...grpc.CallOption,
		) (grpc.ClientStream, error) {
			return target.NewStream(ctx, d, method, o...)
		}),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			return nil, errors.New("calls are made in process, there is nothing to connect to")
		}),
	}
	c, err := clientv3.New(clientv3.Config{
		Context:     admit.WithLimiter(parent),
		Logger:      log,
		Endpoints:   []string{defaultEndpoint},
		DialOptions: options,
	})
	if err != nil { // cannot happen with these options
		return clientv3.NewCtxClient(parent, clientv3.WithZapLogger(log))
	}
	return c
}

// Invoke implements grpc.ClientConnInterface, with the same services and rules as the client.
func (cs *Calls) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	resp, err := cs.dispatch(ctx, in)
	if err == errUnhandled {
		return cs.Auth.Invoke(ctx, method, in, out, o...)
	}
	if err != nil {
		return err
	}
	return CopyMessage(out, resp)
}

// errUnhandled is returned by dispatch for a request of any other service.
var errUnhandled = errors.New("another service")

func (cs *Calls) dispatch(ctx context.Context, in any) (any, error) {
	switch in := in.(type) {
	case *pb.RangeRequest:
		return cs.KV.Range(ctx, in)
	case *pb.PutRequest:
		return cs.KV.Put(ctx, in)
	case *pb.DeleteRangeRequest:
		return cs.KV.DeleteRange(ctx, in)
	case *pb.TxnRequest:
		return cs.KV.Txn(ctx, in)
	case *pb.CompactionRequest:
		return cs.KV.Compact(ctx, in)
	case *pb.LeaseGrantRequest:
		return cs.Lease.LeaseGrant(ctx, in)
	case *pb.LeaseRevokeRequest:
		return cs.Lease.LeaseRevoke(ctx, in)
	case *pb.LeaseTimeToLiveRequest:
		return cs.Lease.LeaseTimeToLive(ctx, in)
	case *pb.LeaseLeasesRequest:
		return cs.Lease.LeaseLeases(ctx, in)
	case *pb.MemberAddRequest:
		return cs.Cluster.MemberAdd(ctx, in)
	case *pb.MemberRemoveRequest:
		return cs.Cluster.MemberRemove(ctx, in)
	case *pb.MemberUpdateRequest:
		return cs.Cluster.MemberUpdate(ctx, in)
	case *pb.MemberPromoteRequest:
		return cs.Cluster.MemberPromote(ctx, in)
	case *pb.MemberListRequest:
		return cs.Cluster.MemberList(ctx, in)
	case *pb.AlarmRequest:
		return cs.Maintenance.Alarm(ctx, in)
	case *pb.StatusRequest:
		return cs.Maintenance.Status(ctx, in)
	case *pb.DefragmentRequest:
		return cs.Maintenance.Defragment(ctx, in)
	case *pb.HashRequest:
		return cs.Maintenance.Hash(ctx, in)
	case *pb.HashKVRequest:
		return cs.Maintenance.HashKV(ctx, in)
	case *pb.MoveLeaderRequest:
		return cs.Maintenance.MoveLeader(ctx, in)
	case *pb.DowngradeRequest:
		return cs.Maintenance.Downgrade(ctx, in)
	case *healthpb.HealthCheckRequest:
		return cs.Health.Check(ctx, in)
	case *healthpb.HealthListRequest:
		return cs.Health.List(ctx, in)
	case *pb.AuthEnableRequest:
		return nil, AuthRefusedError()
	}
	return cs.Recipe(ctx, in)
}

// Recipe serves the requests of etcd's own lock and election services.
func (cs *Calls) Recipe(ctx context.Context, in any) (any, error) {
	switch in := in.(type) {
	case *v3lockpb.LockRequest:
		return cs.Locks.Lock(ctx, in)
	case *v3lockpb.UnlockRequest:
		return cs.Locks.Unlock(ctx, in)
	case *v3electionpb.CampaignRequest:
		return cs.Elections.Campaign(ctx, in)
	case *v3electionpb.ProclaimRequest:
		return cs.Elections.Proclaim(ctx, in)
	case *v3electionpb.LeaderRequest:
		return cs.Elections.Leader(ctx, in)
	case *v3electionpb.ResignRequest:
		return cs.Elections.Resign(ctx, in)
	}
	return nil, errUnhandled
}

// NewStream implements grpc.ClientConnInterface.
func (cs *Calls) NewStream(ctx context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	switch method {
	case pb.Watch_Watch_FullMethodName:
		return NewWatchStream(ctx, cs.Watcher), nil
	case pb.Lease_LeaseKeepAlive_FullMethodName:
		s, err := cs.Lease.LeaseKeepAlive(ctx)
		return keepAliveAdapter{baseStream{ctx: ctx}, s}, err
	case pb.KV_RangeStream_FullMethodName:
		return &serverStreamAdapter[pb.RangeRequest, pb.RangeStreamResponse]{baseStream: baseStream{ctx: ctx}, open: cs.KV.RangeStream}, nil
	case pb.Maintenance_Snapshot_FullMethodName:
		return &serverStreamAdapter[pb.SnapshotRequest, pb.SnapshotResponse]{baseStream: baseStream{ctx: ctx}, open: cs.Maintenance.Snapshot}, nil
	case healthpb.Health_Watch_FullMethodName:
		return &serverStreamAdapter[healthpb.HealthCheckRequest, healthpb.HealthCheckResponse]{
			baseStream: baseStream{ctx: ctx},
			open:       cs.watchHealth,
		}, nil
	case v3electionpb.Election_Observe_FullMethodName:
		return &serverStreamAdapter[v3electionpb.LeaderRequest, v3electionpb.LeaderResponse]{baseStream: baseStream{ctx: ctx}, open: cs.observe}, nil
	}
	return nil, status.Error(codes.Unimplemented, method)
}

func (cs *Calls) watchHealth(
	ctx context.Context, in *healthpb.HealthCheckRequest, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[healthpb.HealthCheckResponse], error) {
	return newStream(ctx, cs.Life, nil, func(out grpc.ServerStreamingServer[healthpb.HealthCheckResponse]) error {
		return cs.Health.Watch(in, out)
	})
}

func (cs *Calls) observe(
	ctx context.Context, in *v3electionpb.LeaderRequest, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[v3electionpb.LeaderResponse], error) {
	return newStream(ctx, cs.Life, nil, func(out grpc.ServerStreamingServer[v3electionpb.LeaderResponse]) error {
		return cs.Elections.Observe(in, out)
	})
}

// baseStream is the common part of all in-process streams.
type baseStream struct{ ctx context.Context }

func (s baseStream) Context() context.Context   { return s.ctx }
func (baseStream) Header() (metadata.MD, error) { return nil, nil }
func (baseStream) Trailer() metadata.MD         { return nil }
func (baseStream) CloseSend() error             { return nil }

// keepAliveAdapter adapts a stream of lease renewals to grpc.ClientStream.
type keepAliveAdapter struct {
	baseStream
	stream pb.Lease_LeaseKeepAliveClient
}

func (s keepAliveAdapter) SendMsg(m any) error { return s.stream.Send(m.(*pb.LeaseKeepAliveRequest)) }
func (s keepAliveAdapter) CloseSend() error    { return s.stream.CloseSend() }

func (s keepAliveAdapter) RecvMsg(m any) error {
	r, err := s.stream.Recv()
	if err != nil {
		return err
	}
	return CopyMessage(m, r)
}

// serverStreamAdapter adapts a server-streaming call to grpc.ClientStream.
type serverStreamAdapter[In, Out any] struct {
	baseStream
	open   func(context.Context, *In, ...grpc.CallOption) (grpc.ServerStreamingClient[Out], error)
	stream grpc.ServerStreamingClient[Out]
}

func (s *serverStreamAdapter[In, Out]) SendMsg(m any) (err error) {
	s.stream, err = s.open(s.ctx, m.(*In))
	return err
}

func (s *serverStreamAdapter[In, Out]) RecvMsg(m any) error {
	if s.stream == nil {
		return status.Error(codes.Internal, "empty request")
	}
	r, err := s.stream.Recv()
	if err != nil {
		return err
	}
	return CopyMessage(m, r)
}

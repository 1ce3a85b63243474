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

// inProcess is the endpoint of clients whose member has no socket.
const inProcess = "in-process"

// Connected returns an etcd client that ends when the context life ends. The
// client's connection never dials: it forwards all calls to the given
// ClientConnInterface. Services made by clientv3.NewKV and similar functions use
// that connection. The caller must set the client's own services.
func Connected(life context.Context, log *zap.Logger, to grpc.ClientConnInterface) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Context: admit.WithLimiter(life), Logger: log, Endpoints: []string{inProcess}, DialOptions: []grpc.DialOption{
		grpc.WithUnaryInterceptor(func(ctx context.Context, method string, in, out any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, o ...grpc.CallOption) error {
			return to.Invoke(ctx, method, in, out, o...)
		}),
		grpc.WithStreamInterceptor(func(ctx context.Context, d *grpc.StreamDesc, _ *grpc.ClientConn, method string, _ grpc.Streamer, o ...grpc.CallOption) (grpc.ClientStream, error) {
			return to.NewStream(ctx, d, method, o...)
		}),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			return nil, errors.New("calls are made in process, there is nothing to connect to")
		}),
	}})
	if err != nil { // cannot happen with these options
		return clientv3.NewCtxClient(life, clientv3.WithZapLogger(log))
	}
	return c
}

// Invoke implements grpc.ClientConnInterface, with the same services and rules as the
// client.
func (r *Calls) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	answer, err := r.answer(ctx, in)
	if err == errOther {
		return r.Auth.Invoke(ctx, method, in, out, o...)
	}
	if err != nil {
		return err
	}
	return Hand(out, answer)
}

// errOther is returned by answer for a request of a service that it does not handle.
var errOther = errors.New("another service")

func (r *Calls) answer(ctx context.Context, in any) (any, error) {
	switch in := in.(type) {
	case *pb.RangeRequest:
		return r.KV.Range(ctx, in)
	case *pb.PutRequest:
		return r.KV.Put(ctx, in)
	case *pb.DeleteRangeRequest:
		return r.KV.DeleteRange(ctx, in)
	case *pb.TxnRequest:
		return r.KV.Txn(ctx, in)
	case *pb.CompactionRequest:
		return r.KV.Compact(ctx, in)
	case *pb.LeaseGrantRequest:
		return r.Lease.LeaseGrant(ctx, in)
	case *pb.LeaseRevokeRequest:
		return r.Lease.LeaseRevoke(ctx, in)
	case *pb.LeaseTimeToLiveRequest:
		return r.Lease.LeaseTimeToLive(ctx, in)
	case *pb.LeaseLeasesRequest:
		return r.Lease.LeaseLeases(ctx, in)
	case *pb.MemberAddRequest:
		return r.Cluster.MemberAdd(ctx, in)
	case *pb.MemberRemoveRequest:
		return r.Cluster.MemberRemove(ctx, in)
	case *pb.MemberUpdateRequest:
		return r.Cluster.MemberUpdate(ctx, in)
	case *pb.MemberPromoteRequest:
		return r.Cluster.MemberPromote(ctx, in)
	case *pb.MemberListRequest:
		return r.Cluster.MemberList(ctx, in)
	case *pb.AlarmRequest:
		return r.Maintenance.Alarm(ctx, in)
	case *pb.StatusRequest:
		return r.Maintenance.Status(ctx, in)
	case *pb.DefragmentRequest:
		return r.Maintenance.Defragment(ctx, in)
	case *pb.HashRequest:
		return r.Maintenance.Hash(ctx, in)
	case *pb.HashKVRequest:
		return r.Maintenance.HashKV(ctx, in)
	case *pb.MoveLeaderRequest:
		return r.Maintenance.MoveLeader(ctx, in)
	case *pb.DowngradeRequest:
		return r.Maintenance.Downgrade(ctx, in)
	case *healthpb.HealthCheckRequest:
		return r.Health.Check(ctx, in)
	case *healthpb.HealthListRequest:
		return r.Health.List(ctx, in)
	case *pb.AuthEnableRequest:
		return nil, AuthRefused()
	}
	return r.Recipe(ctx, in)
}

// Recipe answers the requests of etcd's own lock and election services.
func (r *Calls) Recipe(ctx context.Context, in any) (any, error) {
	switch in := in.(type) {
	case *v3lockpb.LockRequest:
		return r.Locks.Lock(ctx, in)
	case *v3lockpb.UnlockRequest:
		return r.Locks.Unlock(ctx, in)
	case *v3electionpb.CampaignRequest:
		return r.Elections.Campaign(ctx, in)
	case *v3electionpb.ProclaimRequest:
		return r.Elections.Proclaim(ctx, in)
	case *v3electionpb.LeaderRequest:
		return r.Elections.Leader(ctx, in)
	case *v3electionpb.ResignRequest:
		return r.Elections.Resign(ctx, in)
	}
	return nil, errOther
}

// NewStream implements grpc.ClientConnInterface.
func (r *Calls) NewStream(ctx context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	switch method {
	case pb.Watch_Watch_FullMethodName:
		return NewWatches(ctx, r.Watcher), nil
	case pb.Lease_LeaseKeepAlive_FullMethodName:
		s, err := r.Lease.LeaseKeepAlive(ctx)
		return renewing{local{ctx: ctx}, s}, err
	case pb.KV_RangeStream_FullMethodName:
		return &asking[pb.RangeRequest, pb.RangeStreamResponse]{local: local{ctx: ctx}, ask: r.KV.RangeStream}, nil
	case pb.Maintenance_Snapshot_FullMethodName:
		return &asking[pb.SnapshotRequest, pb.SnapshotResponse]{local: local{ctx: ctx}, ask: r.Maintenance.Snapshot}, nil
	case healthpb.Health_Watch_FullMethodName:
		return &asking[healthpb.HealthCheckRequest, healthpb.HealthCheckResponse]{local: local{ctx: ctx}, ask: r.watchHealth}, nil
	case v3electionpb.Election_Observe_FullMethodName:
		return &asking[v3electionpb.LeaderRequest, v3electionpb.LeaderResponse]{local: local{ctx: ctx}, ask: r.observe}, nil
	}
	return nil, status.Error(codes.Unimplemented, method)
}

func (r *Calls) watchHealth(ctx context.Context, in *healthpb.HealthCheckRequest, _ ...grpc.CallOption) (grpc.ServerStreamingClient[healthpb.HealthCheckResponse], error) {
	return stream(ctx, r.Life, nil, func(out grpc.ServerStreamingServer[healthpb.HealthCheckResponse]) error {
		return r.Health.Watch(in, out)
	})
}

func (r *Calls) observe(ctx context.Context, in *v3electionpb.LeaderRequest, _ ...grpc.CallOption) (grpc.ServerStreamingClient[v3electionpb.LeaderResponse], error) {
	return stream(ctx, r.Life, nil, func(out grpc.ServerStreamingServer[v3electionpb.LeaderResponse]) error {
		return r.Elections.Observe(in, out)
	})
}

// local is the common part of all in-process streams.
type local struct{ ctx context.Context }

func (s local) Context() context.Context   { return s.ctx }
func (local) Header() (metadata.MD, error) { return nil, nil }
func (local) Trailer() metadata.MD         { return nil }
func (local) CloseSend() error             { return nil }

// renewing adapts a stream of lease renewals to grpc.ClientStream.
type renewing struct {
	local
	to pb.Lease_LeaseKeepAliveClient
}

func (s renewing) SendMsg(m any) error { return s.to.Send(m.(*pb.LeaseKeepAliveRequest)) }
func (s renewing) CloseSend() error    { return s.to.CloseSend() }

func (s renewing) RecvMsg(m any) error {
	r, err := s.to.Recv()
	if err != nil {
		return err
	}
	return Hand(m, r)
}

// asking adapts a call with a streamed answer to grpc.ClientStream.
type asking[In, Out any] struct {
	local
	ask    func(context.Context, *In, ...grpc.CallOption) (grpc.ServerStreamingClient[Out], error)
	answer grpc.ServerStreamingClient[Out]
}

func (s *asking[In, Out]) SendMsg(m any) (err error) {
	s.answer, err = s.ask(s.ctx, m.(*In))
	return err
}

func (s *asking[In, Out]) RecvMsg(m any) error {
	if s.answer == nil {
		return status.Error(codes.Internal, "empty request")
	}
	r, err := s.answer.Recv()
	if err != nil {
		return err
	}
	return Hand(m, r)
}

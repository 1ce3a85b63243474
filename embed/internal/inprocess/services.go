package inprocess

import (
	"context"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// service replaces a connection to an etcd service other than keys, leases and watches. Each call is made once, and
// ends with the member.
type service struct {
	Caller
	store  *storeGuard
	etcd   *etcdserver.EtcdServer
	desc   *grpc.ServiceDesc
	server any
}

// Invoke implements grpc.ClientConnInterface.
func (s service) Invoke(ctx context.Context, method string, in, out any, _ ...grpc.CallOption) error {
	for _, m := range s.desc.Methods {
		if !strings.HasSuffix(method, "/"+m.MethodName) {
			continue
		}
		if err := ValidateRequest(s.etcd, in); err != nil {
			return err
		}
		r, err := CallOnce(ctx, s.Caller, func(ctx context.Context) (any, error) {
			return WithStore(s.store, func() (any, error) {
				return m.Handler(s.server, ctx, func(req any) error { return CopyMessage(req, in) }, nil)
			})
		})
		if err != nil {
			return err
		}
		return CopyMessage(out, r)
	}
	return status.Error(codes.Unimplemented, method)
}

// NewStream implements grpc.ClientConnInterface.
func (service) NewStream(_ context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, status.Error(codes.Unimplemented, method)
}

// CopyMessage copies a protobuf message, as a network connection would.
func CopyMessage(to, from any) error {
	proto.Merge(to.(proto.Message), from.(proto.Message))
	return nil
}

// maintenance replaces the calls of etcd's service that do not work in process.
type maintenance struct {
	pb.MaintenanceClient
	kv pb.KVClient
	Caller
	store  *storeGuard
	etcd   *etcdserver.EtcdServer
	defrag *DefragGate
	quota  *quotaGate
	server pb.MaintenanceServer
}

// Status waits until the member is in its own member list. Before that, etcd would panic.
func (m *maintenance) Status(ctx context.Context, in *pb.StatusRequest, o ...grpc.CallOption) (*pb.StatusResponse, error) {
	return retryRead(ctx, m.Caller, func(ctx context.Context) (*pb.StatusResponse, error) {
		if !m.etcd.IsMemberExist(m.etcd.MemberID()) {
			return nil, rpctypes.ErrGRPCNoLeader
		}
		s, err := m.MaintenanceClient.Status(ctx, in, o...)
		if err == nil {
			s.DbSizeQuota = m.quota.EffectiveQuota(s.DbSizeQuota)
		}
		return s, err
	})
}

// Defragment skips the report to gRPC's health service. In process, etcd's maintenance server has no health service, so
// its own Defragment would panic.
func (m *maintenance) Defragment(ctx context.Context, _ *pb.DefragmentRequest, _ ...grpc.CallOption) (*pb.DefragmentResponse, error) {
	return CallOnce(ctx, m.Caller, func(ctx context.Context) (*pb.DefragmentResponse, error) {
		end, err := m.defrag.Begin(ctx)
		if err != nil {
			return nil, err
		}
		defer end()
		return WithStore(m.store, func() (*pb.DefragmentResponse, error) { return &pb.DefragmentResponse{}, m.etcd.Defragment() })
	})
}

// Snapshot is cancelled when the member stops, because a database that is being read cannot be closed.
func (m *maintenance) Snapshot(ctx context.Context, in *pb.SnapshotRequest, _ ...grpc.CallOption) (grpc.ServerStreamingClient[pb.SnapshotResponse], error) {
	// A local read waits if the member has never caught up.
	if _, err := m.kv.Range(ctx, &pb.RangeRequest{Key: []byte{0}, CountOnly: true, Serializable: true}); err != nil {
		return nil, err
	}
	ctx, abort := context.WithCancelCause(ctx)
	f, err := newStream(ctx, m.MemberCtx, m.store, func(out grpc.ServerStreamingServer[pb.SnapshotResponse]) error {
		defer abort(nil)
		c, err := m.defrag.BeginSnapshot(out.Context(), func() { abort(ErrSnapshotAborted) })
		if err != nil {
			return err
		}
		defer c.End()
		return SnapshotError(ctx, m.server.Snapshot(in, progressStream{out, c}))
	})
	if err != nil {
		abort(nil)
	}
	return f, err
}

package embed

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// The halves of a seat's client: each call goes to the same call of the member
// in the seat, with all that the member's own client adds to it.

type seatKV struct{ seat *Seat }

func (k *seatKV) Range(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (*pb.RangeResponse, error) {
	return on(ctx, k.seat, func(m *occupant) (*pb.RangeResponse, error) { return m.calls.kv.Range(ctx, in, o...) })
}

func (k *seatKV) RangeStream(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (grpc.ServerStreamingClient[pb.RangeStreamResponse], error) {
	return on(ctx, k.seat, func(m *occupant) (grpc.ServerStreamingClient[pb.RangeStreamResponse], error) {
		return m.calls.kv.RangeStream(ctx, in, o...)
	})
}

func (k *seatKV) Put(ctx context.Context, in *pb.PutRequest, o ...grpc.CallOption) (*pb.PutResponse, error) {
	return on(ctx, k.seat, func(m *occupant) (*pb.PutResponse, error) { return m.calls.kv.Put(ctx, in, o...) })
}

func (k *seatKV) DeleteRange(ctx context.Context, in *pb.DeleteRangeRequest, o ...grpc.CallOption) (*pb.DeleteRangeResponse, error) {
	return on(ctx, k.seat, func(m *occupant) (*pb.DeleteRangeResponse, error) { return m.calls.kv.DeleteRange(ctx, in, o...) })
}

func (k *seatKV) Txn(ctx context.Context, in *pb.TxnRequest, o ...grpc.CallOption) (*pb.TxnResponse, error) {
	return on(ctx, k.seat, func(m *occupant) (*pb.TxnResponse, error) { return m.calls.kv.Txn(ctx, in, o...) })
}

func (k *seatKV) Compact(ctx context.Context, in *pb.CompactionRequest, o ...grpc.CallOption) (*pb.CompactionResponse, error) {
	return on(ctx, k.seat, func(m *occupant) (*pb.CompactionResponse, error) { return m.calls.kv.Compact(ctx, in, o...) })
}

type seatLease struct{ seat *Seat }

func (l *seatLease) LeaseGrant(ctx context.Context, in *pb.LeaseGrantRequest, o ...grpc.CallOption) (*pb.LeaseGrantResponse, error) {
	return on(ctx, l.seat, func(m *occupant) (*pb.LeaseGrantResponse, error) { return m.calls.lease.LeaseGrant(ctx, in, o...) })
}

func (l *seatLease) LeaseRevoke(ctx context.Context, in *pb.LeaseRevokeRequest, o ...grpc.CallOption) (*pb.LeaseRevokeResponse, error) {
	return on(ctx, l.seat, func(m *occupant) (*pb.LeaseRevokeResponse, error) { return m.calls.lease.LeaseRevoke(ctx, in, o...) })
}

func (l *seatLease) LeaseKeepAlive(ctx context.Context, o ...grpc.CallOption) (pb.Lease_LeaseKeepAliveClient, error) {
	return on(ctx, l.seat, func(m *occupant) (pb.Lease_LeaseKeepAliveClient, error) {
		return m.calls.lease.LeaseKeepAlive(ctx, o...)
	})
}

func (l *seatLease) LeaseTimeToLive(ctx context.Context, in *pb.LeaseTimeToLiveRequest, o ...grpc.CallOption) (*pb.LeaseTimeToLiveResponse, error) {
	return on(ctx, l.seat, func(m *occupant) (*pb.LeaseTimeToLiveResponse, error) {
		return m.calls.lease.LeaseTimeToLive(ctx, in, o...)
	})
}

func (l *seatLease) LeaseLeases(ctx context.Context, in *pb.LeaseLeasesRequest, o ...grpc.CallOption) (*pb.LeaseLeasesResponse, error) {
	return on(ctx, l.seat, func(m *occupant) (*pb.LeaseLeasesResponse, error) { return m.calls.lease.LeaseLeases(ctx, in, o...) })
}

// seatConn is a connection to the member in the seat, for all calls that need not be fast.
type seatConn struct{ seat *Seat }

func (c seatConn) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	_, err := on(ctx, c.seat, func(m *occupant) (any, error) { return nil, m.calls.Invoke(ctx, method, in, out, o...) })
	return err
}

// NewStream makes watches that outlive a change of the member's, as the client's own do.
func (c seatConn) NewStream(ctx context.Context, d *grpc.StreamDesc, method string, o ...grpc.CallOption) (grpc.ClientStream, error) {
	if method == pb.Watch_Watch_FullMethodName {
		return newWatches(ctx, c.seat.watcher), nil
	}
	return on(ctx, c.seat, func(m *occupant) (grpc.ClientStream, error) { return m.calls.NewStream(ctx, d, method, o...) })
}

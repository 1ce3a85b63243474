package clientslot

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed/internal/inprocess"
)

// The halves of a slot's client: each call goes to the same call of the member
// in the slot, with all that the member's own client adds to it.

type slotKV struct{ slot *Slot }

func (k *slotKV) Range(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (*pb.RangeResponse, error) {
	return on(ctx, k.slot, func(m *occupant) (*pb.RangeResponse, error) { return m.calls.Kv.Range(ctx, in, o...) })
}

func (k *slotKV) RangeStream(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (grpc.ServerStreamingClient[pb.RangeStreamResponse], error) {
	return on(ctx, k.slot, func(m *occupant) (grpc.ServerStreamingClient[pb.RangeStreamResponse], error) {
		return m.calls.Kv.RangeStream(ctx, in, o...)
	})
}

func (k *slotKV) Put(ctx context.Context, in *pb.PutRequest, o ...grpc.CallOption) (*pb.PutResponse, error) {
	return on(ctx, k.slot, func(m *occupant) (*pb.PutResponse, error) { return m.calls.Kv.Put(ctx, in, o...) })
}

func (k *slotKV) DeleteRange(ctx context.Context, in *pb.DeleteRangeRequest, o ...grpc.CallOption) (*pb.DeleteRangeResponse, error) {
	return on(ctx, k.slot, func(m *occupant) (*pb.DeleteRangeResponse, error) { return m.calls.Kv.DeleteRange(ctx, in, o...) })
}

func (k *slotKV) Txn(ctx context.Context, in *pb.TxnRequest, o ...grpc.CallOption) (*pb.TxnResponse, error) {
	return on(ctx, k.slot, func(m *occupant) (*pb.TxnResponse, error) { return m.calls.Kv.Txn(ctx, in, o...) })
}

func (k *slotKV) Compact(ctx context.Context, in *pb.CompactionRequest, o ...grpc.CallOption) (*pb.CompactionResponse, error) {
	return on(ctx, k.slot, func(m *occupant) (*pb.CompactionResponse, error) { return m.calls.Kv.Compact(ctx, in, o...) })
}

type slotLease struct{ slot *Slot }

func (l *slotLease) LeaseGrant(ctx context.Context, in *pb.LeaseGrantRequest, o ...grpc.CallOption) (*pb.LeaseGrantResponse, error) {
	return on(ctx, l.slot, func(m *occupant) (*pb.LeaseGrantResponse, error) { return m.calls.Lease.LeaseGrant(ctx, in, o...) })
}

func (l *slotLease) LeaseRevoke(ctx context.Context, in *pb.LeaseRevokeRequest, o ...grpc.CallOption) (*pb.LeaseRevokeResponse, error) {
	return on(ctx, l.slot, func(m *occupant) (*pb.LeaseRevokeResponse, error) { return m.calls.Lease.LeaseRevoke(ctx, in, o...) })
}

func (l *slotLease) LeaseKeepAlive(ctx context.Context, o ...grpc.CallOption) (pb.Lease_LeaseKeepAliveClient, error) {
	return on(ctx, l.slot, func(m *occupant) (pb.Lease_LeaseKeepAliveClient, error) {
		return m.calls.Lease.LeaseKeepAlive(ctx, o...)
	})
}

func (l *slotLease) LeaseTimeToLive(ctx context.Context, in *pb.LeaseTimeToLiveRequest, o ...grpc.CallOption) (*pb.LeaseTimeToLiveResponse, error) {
	return on(ctx, l.slot, func(m *occupant) (*pb.LeaseTimeToLiveResponse, error) {
		return m.calls.Lease.LeaseTimeToLive(ctx, in, o...)
	})
}

func (l *slotLease) LeaseLeases(ctx context.Context, in *pb.LeaseLeasesRequest, o ...grpc.CallOption) (*pb.LeaseLeasesResponse, error) {
	return on(ctx, l.slot, func(m *occupant) (*pb.LeaseLeasesResponse, error) { return m.calls.Lease.LeaseLeases(ctx, in, o...) })
}

// slotConn is a connection to the member in the slot, for all calls that need not be fast.
type slotConn struct{ slot *Slot }

func (c slotConn) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	_, err := on(ctx, c.slot, func(m *occupant) (any, error) { return nil, m.calls.Invoke(ctx, method, in, out, o...) })
	return err
}

// NewStream makes watches that outlive a change of the member's, as the client's own do.
func (c slotConn) NewStream(ctx context.Context, d *grpc.StreamDesc, method string, o ...grpc.CallOption) (grpc.ClientStream, error) {
	if method == pb.Watch_Watch_FullMethodName {
		return inprocess.NewWatches(ctx, c.slot.watcher), nil
	}
	return on(ctx, c.slot, func(m *occupant) (grpc.ClientStream, error) { return m.calls.NewStream(ctx, d, method, o...) })
}

package clientslot

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed/internal/inprocess"
)

// written makes a call that goes through raft's log. Its success shows that a majority answers. It says
// nothing of the member that serves reads and watches, so it does not renew their proof.
func written[T any](ctx context.Context, u *Uplink, f func(context.Context) (T, error)) (T, error) {
	v, err := led(ctx, u, f)
	if err == nil {
		u.wrote.Store(new(time.Now()))
	}
	return v, err
}

// farKV is the KV service through an uplink. The embedded client is for reads.
type farKV struct {
	pb.KVClient
	leader pb.KVClient
	u      *Uplink
}

func (k *farKV) Range(ctx context.Context, in *pb.RangeRequest, _ ...grpc.CallOption) (*pb.RangeResponse, error) {
	read := func(ctx context.Context) (*pb.RangeResponse, error) { return k.KVClient.Range(ctx, in) }
	if in.Serializable {
		return repeated(ctx, k.u, read)
	}
	return linearizable(ctx, k.u, read)
}

// RangeStream is not retried once it has begun.
func (k *farKV) RangeStream(ctx context.Context, in *pb.RangeRequest, _ ...grpc.CallOption) (grpc.ServerStreamingClient[pb.RangeStreamResponse], error) {
	return k.KVClient.RangeStream(ctx, in)
}

func (k *farKV) Put(ctx context.Context, in *pb.PutRequest, _ ...grpc.CallOption) (*pb.PutResponse, error) {
	return written(ctx, k.u, func(ctx context.Context) (*pb.PutResponse, error) { return k.leader.Put(ctx, in) })
}

func (k *farKV) DeleteRange(ctx context.Context, in *pb.DeleteRangeRequest, _ ...grpc.CallOption) (*pb.DeleteRangeResponse, error) {
	return written(ctx, k.u, func(ctx context.Context) (*pb.DeleteRangeResponse, error) { return k.leader.DeleteRange(ctx, in) })
}

func (k *farKV) Txn(ctx context.Context, in *pb.TxnRequest, _ ...grpc.CallOption) (*pb.TxnResponse, error) {
	if inprocess.OnlyReads(in) {
		read := func(ctx context.Context) (*pb.TxnResponse, error) { return k.KVClient.Txn(ctx, in) }
		if isSerializable(in) {
			return repeated(ctx, k.u, read)
		}
		return linearizable(ctx, k.u, read)
	}
	return written(ctx, k.u, func(ctx context.Context) (*pb.TxnResponse, error) { return k.leader.Txn(ctx, in) })
}

func (k *farKV) Compact(ctx context.Context, in *pb.CompactionRequest, _ ...grpc.CallOption) (*pb.CompactionResponse, error) {
	return led(ctx, k.u, func(ctx context.Context) (*pb.CompactionResponse, error) { return k.leader.Compact(ctx, in) })
}

// farLease is the lease service through an uplink. The embedded client is for reads. Renewals
// go straight to the leader, because a follower would have to forward each one by HTTP.
type farLease struct {
	pb.LeaseClient
	leader pb.LeaseClient
	u      *Uplink
}

func (l *farLease) LeaseGrant(ctx context.Context, in *pb.LeaseGrantRequest, _ ...grpc.CallOption) (*pb.LeaseGrantResponse, error) {
	return written(ctx, l.u, func(ctx context.Context) (*pb.LeaseGrantResponse, error) { return l.leader.LeaseGrant(ctx, in) })
}

func (l *farLease) LeaseRevoke(ctx context.Context, in *pb.LeaseRevokeRequest, _ ...grpc.CallOption) (*pb.LeaseRevokeResponse, error) {
	return written(ctx, l.u, func(ctx context.Context) (*pb.LeaseRevokeResponse, error) { return l.leader.LeaseRevoke(ctx, in) })
}

func (l *farLease) LeaseTimeToLive(ctx context.Context, in *pb.LeaseTimeToLiveRequest, _ ...grpc.CallOption) (*pb.LeaseTimeToLiveResponse, error) {
	return repeated(ctx, l.u, func(ctx context.Context) (*pb.LeaseTimeToLiveResponse, error) {
		return l.LeaseClient.LeaseTimeToLive(ctx, in)
	})
}

func (l *farLease) LeaseLeases(ctx context.Context, in *pb.LeaseLeasesRequest, _ ...grpc.CallOption) (*pb.LeaseLeasesResponse, error) {
	return repeated(ctx, l.u, func(ctx context.Context) (*pb.LeaseLeasesResponse, error) { return l.LeaseClient.LeaseLeases(ctx, in) })
}

// farConn carries the cluster and maintenance services. It repeats their reads, because the uplink itself
// ends the connection whenever it moves to another member. All other calls are sent once.
type farConn struct {
	grpc.ClientConnInterface
	u *Uplink
}

func (c farConn) Invoke(ctx context.Context, method string, in, out any, opts ...grpc.CallOption) error {
	if !changesNothing(in) {
		return c.ClientConnInterface.Invoke(ctx, method, in, out, opts...)
	}
	_, err := repeated(ctx, c.u, func(ctx context.Context) (any, error) {
		return nil, c.ClientConnInterface.Invoke(ctx, method, in, out, opts...)
	})
	return err
}

func changesNothing(request any) bool {
	switch in := request.(type) {
	case *pb.MemberListRequest, *pb.StatusRequest, *pb.HashRequest, *pb.HashKVRequest:
		return true
	case *pb.AlarmRequest:
		return in.Action == pb.AlarmRequest_GET
	}
	return false
}

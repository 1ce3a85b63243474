package router

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed/internal/inprocess"
)

// writeToLeader makes a call that goes through the raft log. Its success shows that there is a quorum, but not that the
// member serving reads and watches is part of it, so it does not confirm the read path.
func writeToLeader[T any](ctx context.Context, rc *Remote, f func(context.Context) (T, error)) (T, error) {
	v, err := callLeader(ctx, rc, f)
	if err == nil {
		rc.lastWrite.Store(new(time.Now()))
	}
	return v, err
}

// remoteKV is the KV service through a remote connection. The embedded client is for reads.
type remoteKV struct {
	pb.KVClient
	leader pb.KVClient
	remote *Remote
}

func (k *remoteKV) Range(ctx context.Context, in *pb.RangeRequest, _ ...grpc.CallOption) (*pb.RangeResponse, error) {
	read := func(ctx context.Context) (*pb.RangeResponse, error) { return k.KVClient.Range(ctx, in) }
	if in.Serializable {
		return retryRemoteRead(ctx, k.remote, read)
	}
	return linearizableRead(ctx, k.remote, read)
}

// RangeStream is not retried once it has begun.
func (k *remoteKV) RangeStream(ctx context.Context, in *pb.RangeRequest, _ ...grpc.CallOption) (grpc.ServerStreamingClient[pb.RangeStreamResponse], error) {
	return k.KVClient.RangeStream(ctx, in)
}

func (k *remoteKV) Put(ctx context.Context, in *pb.PutRequest, _ ...grpc.CallOption) (*pb.PutResponse, error) {
	return writeToLeader(ctx, k.remote, func(ctx context.Context) (*pb.PutResponse, error) { return k.leader.Put(ctx, in) })
}

func (k *remoteKV) DeleteRange(ctx context.Context, in *pb.DeleteRangeRequest, _ ...grpc.CallOption) (*pb.DeleteRangeResponse, error) {
	return writeToLeader(ctx, k.remote, func(ctx context.Context) (*pb.DeleteRangeResponse, error) { return k.leader.DeleteRange(ctx, in) })
}

func (k *remoteKV) Txn(ctx context.Context, in *pb.TxnRequest, _ ...grpc.CallOption) (*pb.TxnResponse, error) {
	if inprocess.OnlyReads(in) {
		read := func(ctx context.Context) (*pb.TxnResponse, error) { return k.KVClient.Txn(ctx, in) }
		if isSerializable(in) {
			return retryRemoteRead(ctx, k.remote, read)
		}
		return linearizableRead(ctx, k.remote, read)
	}
	return writeToLeader(ctx, k.remote, func(ctx context.Context) (*pb.TxnResponse, error) { return k.leader.Txn(ctx, in) })
}

func (k *remoteKV) Compact(ctx context.Context, in *pb.CompactionRequest, _ ...grpc.CallOption) (*pb.CompactionResponse, error) {
	return callLeader(ctx, k.remote, func(ctx context.Context) (*pb.CompactionResponse, error) { return k.leader.Compact(ctx, in) })
}

// remoteLease is the lease service through a remote connection. The embedded client is for reads. Renewals go straight
// to the leader, because a follower would have to forward each one by HTTP.
type remoteLease struct {
	pb.LeaseClient
	leader pb.LeaseClient
	remote *Remote
}

func (l *remoteLease) LeaseGrant(ctx context.Context, in *pb.LeaseGrantRequest, _ ...grpc.CallOption) (*pb.LeaseGrantResponse, error) {
	return writeToLeader(ctx, l.remote, func(ctx context.Context) (*pb.LeaseGrantResponse, error) { return l.leader.LeaseGrant(ctx, in) })
}

func (l *remoteLease) LeaseRevoke(ctx context.Context, in *pb.LeaseRevokeRequest, _ ...grpc.CallOption) (*pb.LeaseRevokeResponse, error) {
	return writeToLeader(ctx, l.remote, func(ctx context.Context) (*pb.LeaseRevokeResponse, error) { return l.leader.LeaseRevoke(ctx, in) })
}

func (l *remoteLease) LeaseTimeToLive(ctx context.Context, in *pb.LeaseTimeToLiveRequest, _ ...grpc.CallOption) (*pb.LeaseTimeToLiveResponse, error) {
	return retryRemoteRead(ctx, l.remote, func(ctx context.Context) (*pb.LeaseTimeToLiveResponse, error) {
		return l.LeaseClient.LeaseTimeToLive(ctx, in)
	})
}

func (l *remoteLease) LeaseLeases(ctx context.Context, in *pb.LeaseLeasesRequest, _ ...grpc.CallOption) (*pb.LeaseLeasesResponse, error) {
	return retryRemoteRead(ctx, l.remote, func(ctx context.Context) (*pb.LeaseLeasesResponse, error) { return l.LeaseClient.LeaseLeases(ctx, in) })
}

// remoteConn carries the cluster and maintenance services. It retries their reads, because the Remote itself closes the
// connection at each failover. All other calls are sent once.
type remoteConn struct {
	grpc.ClientConnInterface
	remote *Remote
}

func (c remoteConn) Invoke(ctx context.Context, method string, in, out any, opts ...grpc.CallOption) error {
	if !isReadOnly(in) {
		return c.ClientConnInterface.Invoke(ctx, method, in, out, opts...)
	}
	_, err := retryRemoteRead(ctx, c.remote, func(ctx context.Context) (any, error) {
		return nil, c.ClientConnInterface.Invoke(ctx, method, in, out, opts...)
	})
	return err
}

func isReadOnly(request any) bool {
	switch in := request.(type) {
	case *pb.MemberListRequest, *pb.StatusRequest, *pb.HashRequest, *pb.HashKVRequest:
		return true
	case *pb.AlarmRequest:
		return in.Action == pb.AlarmRequest_GET
	}
	return false
}

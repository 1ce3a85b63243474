package zookeeper

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// maxIdleStreams is how many streams a server keeps between renewals. Opening a stream costs more than the renewal
// itself.
const maxIdleStreams = 4

// A leaseStream carries one keep-alive at a time. It is reused only after that keep-alive was answered, so no renewal
// can get the response to an earlier one.
type leaseStream struct {
	pb.Lease_LeaseKeepAliveClient
	cancel context.CancelFunc
}

// keepAlive extends a lease once, and returns the raft term of the response. If reuse is set, it may take a pooled
// stream. That may lead to a member that has failed meanwhile, so only a first attempt should set reuse.
func (s *server) keepAlive(ctx context.Context, id int64, reuse bool) (term uint64, err error) {
	if !reuse || s.leaseClient == nil {
		renewed, err := s.client.KeepAliveOnce(ctx, clientv3.LeaseID(id))
		if err != nil {
			return 0, err
		}
		return renewed.RaftTerm, nil
	}
	var stream leaseStream
	var streamCtx context.Context
	select {
	case stream = <-s.streams:
	default:
		streamCtx, stream.cancel = context.WithCancel(s.ctx)
	}
	stop := context.AfterFunc(ctx, stream.cancel)
	if streamCtx != nil {
		stream.Lease_LeaseKeepAliveClient, err = s.leaseClient.LeaseKeepAlive(streamCtx)
	}
	if err == nil {
		err = stream.Send(&pb.LeaseKeepAliveRequest{ID: id})
	}
	var renewed *pb.LeaseKeepAliveResponse
	if err == nil {
		renewed, err = stream.Recv()
	}
	s.releaseStream(stream, stop() && err == nil)
	switch {
	case err != nil:
		return 0, err
	case renewed.TTL <= 0:
		return 0, rpctypes.ErrLeaseNotFound
	}
	return renewed.GetHeader().GetRaftTerm(), nil
}

// releaseStream returns a stream to the pool if it has answered. Otherwise it closes all pooled streams too, since they
// probably lead to the same member.
func (s *server) releaseStream(stream leaseStream, answered bool) {
	if answered {
		select {
		case s.streams <- stream:
		default:
			stream.cancel()
		}
		return
	}
	for {
		stream.cancel()
		select {
		case stream = <-s.streams:
		default:
			return
		}
	}
}

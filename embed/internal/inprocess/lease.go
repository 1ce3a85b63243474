package inprocess

import (
	"context"
	"errors"
	"io"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver"
	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/lease"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/internal/wait"
)

// retryLease cancels lease calls when the member exits, and retries the two read-only ones.
type retryLease struct {
	pb.LeaseClient
	Caller
	leaderLoss   *leaderLoss
	awaitCurrent func(context.Context) error
}

func (r *retryLease) LeaseGrant(ctx context.Context, in *pb.LeaseGrantRequest, o ...grpc.CallOption) (*pb.LeaseGrantResponse, error) {
	if err := r.awaitLeader(ctx); err != nil {
		return nil, err
	}
	return Write(ctx, r.Caller, func(ctx context.Context) (*pb.LeaseGrantResponse, error) {
		return r.LeaseClient.LeaseGrant(ctx, in, o...)
	})
}

func (r *retryLease) LeaseRevoke(ctx context.Context, in *pb.LeaseRevokeRequest, o ...grpc.CallOption) (*pb.LeaseRevokeResponse, error) {
	if err := r.awaitLeader(ctx); err != nil {
		return nil, err
	}
	return Write(ctx, r.Caller, func(ctx context.Context) (*pb.LeaseRevokeResponse, error) {
		return r.LeaseClient.LeaseRevoke(ctx, in, o...)
	})
}

func (r *retryLease) LeaseTimeToLive(ctx context.Context, in *pb.LeaseTimeToLiveRequest, o ...grpc.CallOption) (*pb.LeaseTimeToLiveResponse, error) {
	return retryRead(ctx, r.Caller, func(ctx context.Context) (*pb.LeaseTimeToLiveResponse, error) {
		if err := r.awaitCurrent(ctx); err != nil {
			return nil, err
		}
		return r.LeaseClient.LeaseTimeToLive(ctx, in, o...)
	})
}

func (r *retryLease) LeaseLeases(ctx context.Context, in *pb.LeaseLeasesRequest, o ...grpc.CallOption) (*pb.LeaseLeasesResponse, error) {
	return retryRead(ctx, r.Caller, func(ctx context.Context) (*pb.LeaseLeasesResponse, error) {
		if err := r.awaitCurrent(ctx); err != nil {
			return nil, err
		}
		return r.LeaseClient.LeaseLeases(ctx, in, o...)
	})
}

// LeaseKeepAlive refuses once the member is gone, with an error that clientv3 treats as final. After etcd's own "server
// stopped" error, clientv3 would retry in a busy loop.
func (r *retryLease) LeaseKeepAlive(ctx context.Context, o ...grpc.CallOption) (pb.Lease_LeaseKeepAliveClient, error) {
	if r.MemberCtx.Err() != nil {
		return nil, context.Cause(r.MemberCtx)
	}
	ctx = r.leaderLoss.WrapContext(ctx)
	s, err := r.LeaseClient.LeaseKeepAlive(ctx, o...)
	if err != nil {
		return nil, err
	}
	return &KeepAliveStream{Lease_LeaseKeepAliveClient: s, Ctx: ctx, MemberCtx: r.MemberCtx}, nil
}

// KeepAliveStream is a keep-alive stream that fails with the member's error once the member has exited.
type KeepAliveStream struct {
	pb.Lease_LeaseKeepAliveClient
	Ctx       context.Context
	MemberCtx context.Context
}

func (s *KeepAliveStream) Recv() (*pb.LeaseKeepAliveResponse, error) {
	resp, err := s.Lease_LeaseKeepAliveClient.Recv()
	if err != nil && s.MemberCtx.Err() != nil {
		return nil, context.Cause(s.MemberCtx)
	}
	if err != nil && context.Cause(s.Ctx) == rpctypes.ErrGRPCNoLeader {
		err = rpctypes.ErrGRPCNoLeader
	}
	return resp, err
}

// directLease is the lease service without gRPC. A renewal calls the server directly, whereas etcd's adapter starts two
// goroutines and four channels for each KeepAliveOnce.
type directLease struct {
	pb.LeaseClient
	s              *etcdserver.EtcdServer
	checkDiskSpace func(Request) error
	quota          *quotaGate
	workers        *workers
	handover       *Handover
	*revocations
}

func (l *directLease) LeaseGrant(ctx context.Context, in *pb.LeaseGrantRequest, o ...grpc.CallOption) (*pb.LeaseGrantResponse, error) {
	r := Describe(ctx, in)
	if err := l.checkDiskSpace(r); err != nil {
		return nil, err
	}
	return AdmitWrite(ctx, l.quota, r, func(ctx context.Context) (*pb.LeaseGrantResponse, error) {
		return l.LeaseClient.LeaseGrant(ctx, in, o...)
	})
}

func (l *directLease) LeaseKeepAlive(ctx context.Context, _ ...grpc.CallOption) (pb.Lease_LeaseKeepAliveClient, error) {
	return &renewalStream{ctx: ctx, s: l.s, workers: l.workers, handover: l.handover, wake: make(chan struct{}, 1)}, nil
}

// renewalStream is a keep-alive stream without goroutines: Send queues the lease, and Recv renews it. Send never
// blocks. clientv3 sends each lease at most twice a second, so the number of leases bounds the queue.
type renewalStream struct {
	grpc.ClientStream // supplies the methods that no in-process caller uses
	ctx               context.Context
	s                 *etcdserver.EtcdServer
	workers           *workers
	handover          *Handover
	wake              chan struct{}

	mu      sync.Mutex
	pending []int64
	closed  bool
}

func (r *renewalStream) Send(in *pb.LeaseKeepAliveRequest) error {
	r.mu.Lock()
	closed := r.closed
	if !closed {
		r.pending = append(r.pending, in.ID)
	}
	r.mu.Unlock()
	if closed {
		return io.EOF
	}
	wait.Signal(r.wake)
	return r.ctx.Err()
}

func (r *renewalStream) CloseSend() error {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	wait.Signal(r.wake)
	return nil
}

func (r *renewalStream) Recv() (*pb.LeaseKeepAliveResponse, error) {
	for {
		if err := r.ctx.Err(); err != nil {
			return nil, err
		}
		id, ok, closed := r.dequeue()
		switch {
		case ok:
			r.handover.AwaitLeader(r.ctx, r.s)
			return runCancelable(r.ctx, r.workers, func() (*pb.LeaseKeepAliveResponse, error) { return r.renew(id) })
		case closed:
			return nil, io.EOF
		}
		select {
		case <-r.wake:
		case <-r.ctx.Done():
		}
	}
}

func (r *renewalStream) dequeue() (id int64, ok, closed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.pending) == 0 {
		return 0, false, r.closed
	}
	id, r.pending = r.pending[0], r.pending[1:]
	return id, true, r.closed
}

// renew fills the header before it renews, like etcd's lease server. If the header were filled afterwards, a lease
// revoked at revision 3 could be reported alive at revision 4. The header could also have the term of a later leader
// than the one that renewed the lease.
func (r *renewalStream) renew(id int64) (*pb.LeaseKeepAliveResponse, error) {
	resp := &pb.LeaseKeepAliveResponse{ID: id, Header: &pb.ResponseHeader{
		ClusterId: uint64(r.s.Cluster().ID()),
		MemberId:  uint64(r.s.MemberID()),
		RaftTerm:  r.s.Term(),
		Revision:  r.s.KV().Rev(),
	}}
	ttl, err := r.s.LeaseRenew(r.ctx, lease.LeaseID(id))
	if errors.Is(err, lease.ErrLeaseNotFound) {
		err, ttl = nil, 0
	}
	if err != nil {
		return nil, renewError(err)
	}
	resp.TTL = ttl
	return resp, nil
}

func (r *renewalStream) Context() context.Context     { return r.ctx }
func (r *renewalStream) Header() (metadata.MD, error) { return nil, nil }
func (r *renewalStream) Trailer() metadata.MD         { return nil }

// renewError gives etcd's errors the gRPC codes that they have on the wire. clientv3 uses these codes to distinguish
// temporary errors from final ones.
func renewError(err error) error {
	switch {
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return err
	case errors.Is(err, etcderrors.ErrNoLeader):
		return rpctypes.ErrGRPCNoLeader
	case errors.Is(err, etcderrors.ErrNotLeader):
		return rpctypes.ErrGRPCNotLeader
	case errors.Is(err, etcderrors.ErrLeaderChanged):
		return rpctypes.ErrGRPCLeaderChanged
	case errors.Is(err, etcderrors.ErrCanceled):
		return rpctypes.ErrGRPCCanceled
	case errors.Is(err, etcderrors.ErrStopped):
		return rpctypes.ErrGRPCStopped
	case errors.Is(err, etcderrors.ErrTimeout):
		return rpctypes.ErrGRPCTimeout
	case errors.Is(err, etcderrors.ErrTimeoutDueToLeaderFail):
		return rpctypes.ErrGRPCTimeoutDueToLeaderFail
	case errors.Is(err, etcderrors.ErrTimeoutDueToConnectionLost):
		return rpctypes.ErrGRPCTimeoutDueToConnectionLost
	case errors.Is(err, etcderrors.ErrTimeoutWaitAppliedIndex):
		return rpctypes.ErrGRPCTimeoutWaitAppliedIndex
	}
	return status.Error(codes.Unknown, err.Error())
}

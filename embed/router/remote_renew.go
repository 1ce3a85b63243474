package router

import (
	"context"
	"io"
	"net"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/embed/internal/inprocess"
)

func (l *remoteLease) LeaseKeepAlive(ctx context.Context, _ ...grpc.CallOption) (pb.Lease_LeaseKeepAliveClient, error) {
	if l.remote.ctx.Err() != nil {
		return nil, context.Cause(l.remote.ctx)
	}
	if !inprocess.RequiresLeader(ctx) { // clientv3's KeepAlive requires a leader; it keeps one long stream for many leases
		return &renewalStream{ctx: ctx, l: l, pending: make(chan int64, maxPendingRenewals)}, nil
	}
	s, err := l.leader.LeaseKeepAlive(ctx)
	if err != nil {
		return nil, err
	}
	r := &leaderStream{
		KeepAliveStream: inprocess.KeepAliveStream{Lease_LeaseKeepAliveClient: s, Ctx: ctx, MemberCtx: l.remote.ctx},
		remote:          l.remote,
		socket:          l.remote.leaderSocket.Load(),
	}
	context.AfterFunc(ctx, r.stopOverdueCheck)
	return r, nil
}

// leaderStream renews leases on the leader. If the response to a renewal is late, leaderStream checks
// who leads, because a process that only holds a lock makes no other calls.
type leaderStream struct {
	inprocess.KeepAliveStream
	remote *Remote
	socket *net.Conn // that the stream uses
	mu     sync.Mutex
	done   func() // ends the check; nil if no renewal is pending
}

func (s *leaderStream) Send(in *pb.LeaseKeepAliveRequest) error {
	s.mu.Lock()
	if s.done == nil && s.Ctx.Err() == nil {
		s.done = s.remote.whileOverdue(s.remote.onWriteOverdue)
	}
	s.mu.Unlock()
	return s.KeepAliveStream.Send(in)
}

func (s *leaderStream) Recv() (*pb.LeaseKeepAliveResponse, error) {
	r, err := s.KeepAliveStream.Recv()
	s.stopOverdueCheck()
	if err == nil {
		s.remote.writes.Proved()
	}
	if isNotLeading(err) {
		s.remote.redialLeader(s.socket, followerDrainTimeout)
		err = rpctypes.ErrGRPCLeaderChanged // clients retry after this error
	}
	return r, err
}

func (s *leaderStream) stopOverdueCheck() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.done != nil {
		s.done()
		s.done = nil
	}
}

// renewalStream is a caller's keep-alive stream that opens no new stream on the leader. Send queues the lease, and Recv
// renews it. Each KeepAliveOnce creates one, and so does each quorum check of a session.
type renewalStream struct {
	grpc.ClientStream // only for the methods that nobody calls
	ctx               context.Context
	l                 *remoteLease
	pending           chan int64
	closeSend         sync.Once
}

// maxPendingRenewals is how many renewals of one stream may be queued before Send blocks.
const maxPendingRenewals = 64

func (r *renewalStream) Send(in *pb.LeaseKeepAliveRequest) error {
	select {
	case r.pending <- in.ID:
		return nil
	case <-r.ctx.Done():
		return io.EOF // Recv returns the error
	}
}

func (r *renewalStream) CloseSend() error {
	r.closeSend.Do(func() { close(r.pending) })
	return nil
}

func (r *renewalStream) Recv() (*pb.LeaseKeepAliveResponse, error) {
	select {
	case id, open := <-r.pending:
		if !open {
			return nil, io.EOF
		}
		return callLeader(r.ctx, r.l.remote, func(ctx context.Context) (*pb.LeaseKeepAliveResponse, error) { return r.l.renew(ctx, id) })
	case <-r.ctx.Done():
		return nil, status.FromContextError(r.ctx.Err()).Err()
	case <-r.l.remote.ctx.Done():
		return nil, context.Cause(r.l.remote.ctx)
	}
}

func (r *renewalStream) Context() context.Context     { return r.ctx }
func (r *renewalStream) Header() (metadata.MD, error) { return nil, nil }
func (r *renewalStream) Trailer() metadata.MD         { return nil }

// renew renews one lease. It uses the idle stream if there is one, and otherwise a new stream. It is safe to retry a
// renewal.
func (l *remoteLease) renew(ctx context.Context, id int64) (*pb.LeaseKeepAliveResponse, error) {
	if s := l.remote.streams.get(); s != nil {
		if r, err := l.renewOn(ctx, s, id); err == nil || ctx.Err() != nil || isNotLeading(err) {
			return r, err
		}
		// The idle stream's connection may have ended long ago, so retry on a new stream.
	}
	streamCtx, cancel := context.WithCancel(l.remote.ctx)
	stop := context.AfterFunc(ctx, cancel)
	s, err := l.leader.LeaseKeepAlive(streamCtx)
	if !stop() {
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	if err != nil {
		cancel()
		return nil, err
	}
	return l.renewOn(ctx, &pooledStream{Lease_LeaseKeepAliveClient: s, cancel: cancel}, id)
}

// renewOn uses s exclusively, and returns it to the pool only after the response has arrived. A caller that got the
// response to an earlier request would trust its lease beyond its expiry.
func (l *remoteLease) renewOn(ctx context.Context, s *pooledStream, id int64) (r *pb.LeaseKeepAliveResponse, err error) {
	stop := context.AfterFunc(ctx, s.cancel)
	if err = s.Send(&pb.LeaseKeepAliveRequest{ID: id}); err == nil || err == io.EOF { // after EOF, Recv returns the error
		r, err = s.Recv()
	}
	if stop() && err == nil {
		l.remote.streams.put(s)
		return r, nil
	}
	s.cancel()
	if err != nil && ctx.Err() != nil {
		err = status.FromContextError(ctx.Err()).Err()
	}
	return r, err
}

// pooledStream is a stream of renewals to the leader that outlives its callers.
type pooledStream struct {
	pb.Lease_LeaseKeepAliveClient
	cancel   context.CancelFunc
	lastUsed time.Time
}

// streamPool keeps one idle stream open for the next renewal.
type streamPool struct {
	mu   sync.Mutex
	idle *pooledStream
}

func (p *streamPool) get() (s *pooledStream) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s, p.idle = p.idle, nil
	return s
}

func (p *streamPool) put(s *pooledStream) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.idle != nil {
		p.idle.cancel()
	}
	s.lastUsed, p.idle = time.Now(), s
}

// closeIdle closes a stream that has long been idle, because it keeps the connection to the leader open.
func (p *streamPool) closeIdle() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.idle != nil && time.Since(p.idle.lastUsed) > leaderIdleTimeout/2 {
		p.idle.cancel()
		p.idle = nil
	}
}

package clientslot

import (
	"context"
	"io"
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
	if l.u.life.Err() != nil {
		return nil, context.Cause(l.u.life)
	}
	if !inprocess.RequiresLeader(ctx) { // clientv3's KeepAlive requires a leader; it keeps one long stream for many leases
		return &renewals{ctx: ctx, l: l, due: make(chan int64, renewalsDue)}, nil
	}
	s, err := l.leader.LeaseKeepAlive(ctx)
	if err != nil {
		return nil, err
	}
	r := &leadStream{LivingStream: inprocess.LivingStream{Lease_LeaseKeepAliveClient: s, Ctx: ctx, Life: l.u.life}, u: l.u, dialed: l.u.dialed.Load()}
	context.AfterFunc(ctx, r.answered)
	return r, nil
}

// leadStream renews leases on the leader. If the answer to a renewal is late, leadStream checks
// who leads, because a process that only holds a lock makes no other calls.
type leadStream struct {
	inprocess.LivingStream
	u      *Uplink
	dialed int64 // identifies the connection that the stream uses
	mu     sync.Mutex
	done   func() // ends the check; nil if no renewal is pending
}

func (s *leadStream) Send(in *pb.LeaseKeepAliveRequest) error {
	s.mu.Lock()
	if s.done == nil && s.Ctx.Err() == nil {
		s.done = s.u.whenLate(s.u.lookForLeader)
	}
	s.mu.Unlock()
	return s.LivingStream.Send(in)
}

func (s *leadStream) Recv() (*pb.LeaseKeepAliveResponse, error) {
	r, err := s.LivingStream.Recv()
	s.answered()
	if err == nil {
		s.u.writes.Proved()
	}
	if isNotLeading(err) {
		if s.u.dialed.Load() == s.dialed {
			s.u.leaveFollower(s.Ctx)
		}
		err = rpctypes.ErrGRPCLeaderChanged // clients retry after this error
	}
	return r, err
}

func (s *leadStream) answered() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.done != nil {
		s.done()
		s.done = nil
	}
}

// renewals is a caller's keep-alive stream that opens no new stream on the leader. Send queues the lease, and Recv
// renews it. Each KeepAliveOnce creates a renewals stream, and so does each quorum check of a session.
type renewals struct {
	grpc.ClientStream // only for the methods that nobody calls
	ctx               context.Context
	l                 *remoteLease
	due               chan int64
	closeSend         sync.Once
}

// renewalsDue is how many renewals of one stream may be queued before Send blocks.
const renewalsDue = 64

func (r *renewals) Send(in *pb.LeaseKeepAliveRequest) error {
	select {
	case r.due <- in.ID:
		return nil
	case <-r.ctx.Done():
		return io.EOF // Recv returns the error
	}
}

func (r *renewals) CloseSend() error {
	r.closeSend.Do(func() { close(r.due) })
	return nil
}

func (r *renewals) Recv() (*pb.LeaseKeepAliveResponse, error) {
	select {
	case id, open := <-r.due:
		if !open {
			return nil, io.EOF
		}
		return led(r.ctx, r.l.u, func(ctx context.Context) (*pb.LeaseKeepAliveResponse, error) { return r.l.renew(ctx, id) })
	case <-r.ctx.Done():
		return nil, status.FromContextError(r.ctx.Err()).Err()
	case <-r.l.u.life.Done():
		return nil, context.Cause(r.l.u.life)
	}
}

func (r *renewals) Context() context.Context     { return r.ctx }
func (r *renewals) Header() (metadata.MD, error) { return nil, nil }
func (r *renewals) Trailer() metadata.MD         { return nil }

// renew renews one lease. It uses the idle stream if there is one, and otherwise a new stream. It
// is safe to retry a renewal.
func (l *remoteLease) renew(ctx context.Context, id int64) (*pb.LeaseKeepAliveResponse, error) {
	if s := l.u.renewer.take(); s != nil {
		if r, err := l.renewOn(ctx, s, id); err == nil || ctx.Err() != nil || isNotLeading(err) {
			return r, err
		}
		// The idle stream's connection may have ended long ago, so retry on a new stream.
	}
	life, end := context.WithCancel(l.u.life)
	stop := context.AfterFunc(ctx, end)
	s, err := l.leader.LeaseKeepAlive(life)
	if !stop() {
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	if err != nil {
		end()
		return nil, err
	}
	return l.renewOn(ctx, &keptStream{Lease_LeaseKeepAliveClient: s, end: end}, id)
}

// renewOn uses s exclusively, and keeps it for reuse only after the answer has come. So no caller
// ever gets the answer to an earlier request. With such a stale answer, the caller would trust its
// lease for longer than the lease lives.
func (l *remoteLease) renewOn(ctx context.Context, s *keptStream, id int64) (r *pb.LeaseKeepAliveResponse, err error) {
	stop := context.AfterFunc(ctx, s.end)
	if err = s.Send(&pb.LeaseKeepAliveRequest{ID: id}); err == nil || err == io.EOF { // after EOF, Recv returns the error
		r, err = s.Recv()
	}
	if stop() && err == nil {
		l.u.renewer.keep(s)
		return r, nil
	}
	s.end()
	if err != nil && ctx.Err() != nil {
		err = status.FromContextError(ctx.Err()).Err()
	}
	return r, err
}

// keptStream is a stream of renewals to the leader that outlives its callers.
type keptStream struct {
	pb.Lease_LeaseKeepAliveClient
	end  context.CancelFunc
	used time.Time
}

// renewer keeps one idle stream open for the next renewal.
type renewer struct {
	mu   sync.Mutex
	idle *keptStream
}

func (r *renewer) take() (s *keptStream) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s, r.idle = r.idle, nil
	return s
}

func (r *renewer) keep(s *keptStream) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.idle != nil {
		r.idle.end()
	}
	s.used, r.idle = time.Now(), s
}

// expire ends a stream that has long been idle, because the stream keeps the connection to the leader
// open.
func (r *renewer) expire() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.idle != nil && time.Since(r.idle.used) > leadIdle/2 {
		r.idle.end()
		r.idle = nil
	}
}

package nodetest

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
)

// faultyLease injects faults into the lease calls of a process.
type faultyLease struct {
	pb.LeaseClient
	l *link
}

func (l *link) lease(next pb.LeaseClient) pb.LeaseClient {
	return &faultyLease{LeaseClient: next, l: l}
}

func (f *faultyLease) LeaseGrant(ctx context.Context, in *pb.LeaseGrantRequest, o ...grpc.CallOption) (*pb.LeaseGrantResponse, error) {
	return callWithFaults(ctx, f.l, "grant", atPut, func(ctx context.Context) (*pb.LeaseGrantResponse, error) {
		return f.LeaseClient.LeaseGrant(ctx, in, o...)
	})
}

func (f *faultyLease) LeaseRevoke(ctx context.Context, in *pb.LeaseRevokeRequest, o ...grpc.CallOption) (*pb.LeaseRevokeResponse, error) {
	return callWithFaults(ctx, f.l, "revoke", atWrite, func(ctx context.Context) (*pb.LeaseRevokeResponse, error) {
		return f.LeaseClient.LeaseRevoke(ctx, in, o...)
	})
}

func (f *faultyLease) LeaseTimeToLive(ctx context.Context, in *pb.LeaseTimeToLiveRequest, o ...grpc.CallOption) (*pb.LeaseTimeToLiveResponse, error) {
	return callWithFaults(ctx, f.l, "time-to-live", atRead, func(ctx context.Context) (*pb.LeaseTimeToLiveResponse, error) {
		return f.LeaseClient.LeaseTimeToLive(ctx, in, o...)
	})
}

func (f *faultyLease) LeaseLeases(ctx context.Context, in *pb.LeaseLeasesRequest, o ...grpc.CallOption) (*pb.LeaseLeasesResponse, error) {
	return callWithFaults(ctx, f.l, "leases", atRead, func(ctx context.Context) (*pb.LeaseLeasesResponse, error) {
		return f.LeaseClient.LeaseLeases(ctx, in, o...)
	})
}

// LeaseKeepAlive returns a stream in which each renewal gets faults like a separate
// call. An error of one renewal ends the stream, as a broken connection would.
func (f *faultyLease) LeaseKeepAlive(ctx context.Context, o ...grpc.CallOption) (pb.Lease_LeaseKeepAliveClient, error) {
	if err := f.l.awaitRunning(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	next, err := f.LeaseClient.LeaseKeepAlive(ctx, o...)
	if err != nil {
		cancel(err)
		return nil, err
	}
	return &faultyRenewals{Lease_LeaseKeepAliveClient: next, l: f.l, lease: f.LeaseClient, ctx: ctx, cancel: cancel}, nil
}

// faultyRenewals is a stream of renewals. Faults before a renewal is executed
// happen in Send, all others in Recv. A fault that ends the stream cancels it.
// That wakes a Recv that waits for a response which will not come.
type faultyRenewals struct {
	pb.Lease_LeaseKeepAliveClient
	l      *link
	lease  pb.LeaseClient
	ctx    context.Context
	cancel context.CancelCauseFunc

	mu      sync.Mutex
	pending []decision // the decisions for renewals that were sent and are not answered yet
}

// streamError is why a stream ended.
type streamError struct{ err error }

func (e streamError) Error() string { return e.err.Error() }

func (s *faultyRenewals) Send(in *pb.LeaseKeepAliveRequest) error {
	if err := s.l.awaitRunning(); err != nil {
		return err
	}
	d := s.l.decide("keep-alive", atWrite)
	recordFault(s.ctx, d.fault)
	// A member without a leader delays a renewal until there is a leader, the
	// caller gives up, or the member's own timeout ends.
	if !s.l.hasLeader() {
		recordFault(s.ctx, NoLeader)
		found, err := s.l.awaitLeader(s.ctx, requestTimeout)
		if err == nil && !found {
			err = rpctypes.ErrGRPCNoLeader
		}
		if err != nil {
			return s.abort(err)
		}
	}
	switch {
	case d.fault == Error:
		return s.abort(s.l.failAfterLatency(s.ctx, rejectionError(d)))
	case d.fault == Unknown && d.after:
		return s.abort(dropResponse(s.ctx, s.l, d, func(ctx context.Context) (struct{}, error) { return struct{}{}, renewOnce(ctx, s.lease, in) }))
	case d.fault == Delay && !d.after:
		if err := s.l.sleep(s.ctx, d.wait); err != nil {
			return s.abort(err)
		}
	}
	s.mu.Lock()
	s.pending = append(s.pending, d)
	s.mu.Unlock()
	return s.Lease_LeaseKeepAliveClient.Send(in)
}

// abort makes Recv return err. Send itself returns nil, like a real Send that has
// buffered its message.
func (s *faultyRenewals) abort(err error) error {
	s.cancel(streamError{err})
	return nil
}

func (s *faultyRenewals) Recv() (*pb.LeaseKeepAliveResponse, error) {
	r, err := s.Lease_LeaseKeepAliveClient.Recv()
	if b, ok := context.Cause(s.ctx).(streamError); ok {
		return nil, b.err
	}
	d := s.popPending()
	switch {
	case err != nil:
	case d.fault == Unknown:
		err = dropResponse(s.ctx, s.l, d, func(context.Context) (struct{}, error) { return struct{}{}, nil })
	case d.fault == Delay && d.after:
		err = s.l.sleep(s.ctx, d.wait)
	}
	if perr := s.l.awaitRunning(); perr != nil {
		return nil, perr
	}
	if err == nil {
		err = s.ctx.Err()
	}
	if err != nil {
		s.cancel(err)
		return nil, err
	}
	return r, nil
}

func (s *faultyRenewals) popPending() decision {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.pending) == 0 {
		return decision{}
	}
	d := s.pending[0]
	s.pending = s.pending[1:]
	return d
}

// renewOnce renews a lease once, over a new stream.
func renewOnce(ctx context.Context, c pb.LeaseClient, in *pb.LeaseKeepAliveRequest) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := c.LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	if err := s.Send(in); err != nil {
		return err
	}
	_, err = s.Recv()
	return err
}

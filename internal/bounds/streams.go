package bounds

import (
	"fmt"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The bounds of a member's socket, and those of all its remote clients together.
const (
	MaxMemberStreams = 65_536
	MaxMemberWatches = 500_000
)

const (
	bytesPerWatch     = 8 << 10 // bytes of a watch's range that count as one more watch
	maxPendingWatches = 256     // unanswered create requests on one stream
)

// Streams bounds the open streams and watches of one endpoint.
type Streams struct {
	Name                   string // for messages, such as "application shop"
	MaxStreams, MaxWatches int64

	streams, watches Budget
}

// Intercept is a grpc.StreamServerInterceptor.
func (s *Streams) Intercept(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	limit := s.MaxStreams
	if info.FullMethod == pb.Lease_LeaseKeepAlive_FullMethodName { // so other streams cannot make a lease end
		limit += limit / 4
	}
	if !s.streams.TryAcquire(1, limit) {
		return status.Errorf(codes.ResourceExhausted,
			"%s has %d open streams on this node, which is the limit: close some, or let watches share a stream", s.Name, s.MaxStreams)
	}
	defer s.streams.Release(1)
	if info.FullMethod != pb.Watch_Watch_FullMethodName {
		return next(srv, stream)
	}
	w := &watchStream{ServerStream: stream, limits: s, pending: make(chan int64, maxPendingWatches), open: map[int64]int64{}}
	defer w.close()
	return next(srv, w)
}

// A watchStream counts the watches of one stream. Rejecting a watch over the limit does not affect the others.
type watchStream struct {
	grpc.ServerStream
	limits  *Streams
	pending chan int64 // the weight of each watch that is not answered yet, in order; 0 if it is refused

	mu     sync.Mutex
	open   map[int64]int64 // weights, by the IDs of the watches
	taken  int64
	closed bool
}

func (w *watchStream) RecvMsg(m any) error {
	if err := w.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	r := m.(*pb.WatchRequest).GetCreateRequest()
	if r == nil {
		return nil
	}
	weight := 1 + int64(len(r.Key)+len(r.RangeEnd))/bytesPerWatch
	if !w.acquire(weight) {
		// Clients match answers to requests by their order. So the server must refuse this one, in that order.
		r.Reset()
		r.Key = []byte("b")
		r.RangeEnd = []byte("a")
		weight = 0
	}
	select {
	case w.pending <- weight:
		return nil
	case <-w.Context().Done():
		return status.FromContextError(w.Context().Err()).Err()
	}
}

func (w *watchStream) SendMsg(m any) error {
	switch a := m.(*pb.WatchResponse); {
	case a.Created:
		var weight int64
		select {
		case weight = <-w.pending:
			if weight == 0 {
				a.CancelReason = fmt.Sprintf("%s has %d watches on this node, which is the limit: cancel some, or watch a prefix instead of each key",
					w.limits.Name, w.limits.MaxWatches)
			}
		default:
		}
		w.track(a, weight)
	case a.Canceled:
		w.track(a, 0)
	}
	return w.ServerStream.SendMsg(m)
}

func (w *watchStream) acquire(weight int64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed || !w.limits.watches.TryAcquire(weight, w.limits.MaxWatches) {
		return false
	}
	w.taken += weight
	return true
}

// track records a created watch, or releases the permits of a rejected or cancelled one.
func (w *watchStream) track(a *pb.WatchResponse, weight int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.closed:
		return
	case !a.Canceled:
		w.open[a.WatchId] += weight
		return
	case !a.Created:
		weight = w.open[a.WatchId]
		delete(w.open, a.WatchId)
	}
	w.taken -= weight
	w.limits.watches.Release(weight)
}

func (w *watchStream) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
	w.limits.watches.Release(w.taken)
}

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
	MemberStreams = 65_536
	MemberWatches = 500_000
)

const (
	watchKey   = 8 << 10 // bytes of a watch's range that count as one more watch
	mostAsking = 256     // unanswered create requests on one stream
)

// Streams bounds the open streams and watches of one endpoint.
type Streams struct {
	Who                      string // for messages, such as "application shop"
	MostStreams, MostWatches int64

	streams, watches Budget
}

// Intercept is a grpc.StreamServerInterceptor.
func (b *Streams) Intercept(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	most := b.MostStreams
	if info.FullMethod == pb.Lease_LeaseKeepAlive_FullMethodName { // so other streams cannot make a lease end
		most += most / 4
	}
	if !b.streams.Try(1, most) {
		return status.Errorf(codes.ResourceExhausted, "%s has %d open streams on this node, which is the limit: close some, or let watches share a stream", b.Who, b.MostStreams)
	}
	defer b.streams.Give(1)
	if info.FullMethod != pb.Watch_Watch_FullMethodName {
		return next(srv, s)
	}
	w := &watchStream{ServerStream: s, of: b, asking: make(chan int64, mostAsking), open: map[int64]int64{}}
	defer w.end()
	return next(srv, w)
}

// A watchStream counts the watches of one stream. Rejecting a watch over the limit does not affect the others.
type watchStream struct {
	grpc.ServerStream
	of     *Streams
	asking chan int64 // the weight of each watch that is not answered yet, in order; 0 if it is refused

	mu    sync.Mutex
	open  map[int64]int64 // weights, by the IDs of the watches
	taken int64
	ended bool
}

func (w *watchStream) RecvMsg(m any) error {
	if err := w.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	r := m.(*pb.WatchRequest).GetCreateRequest()
	if r == nil {
		return nil
	}
	weight := 1 + int64(len(r.Key)+len(r.RangeEnd))/watchKey
	if !w.take(weight) {
		// Clients match answers to requests by their order. So the server must refuse this one, in that order.
		r.Reset()
		r.Key = []byte("b")
		r.RangeEnd = []byte("a")
		weight = 0
	}
	select {
	case w.asking <- weight:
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
		case weight = <-w.asking:
			if weight == 0 {
				a.CancelReason = fmt.Sprintf("%s has %d watches on this node, which is the limit: cancel some, or watch a prefix instead of each key", w.of.Who, w.of.MostWatches)
			}
		default:
		}
		w.note(a, weight)
	case a.Canceled:
		w.note(a, 0)
	}
	return w.ServerStream.SendMsg(m)
}

func (w *watchStream) take(weight int64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ended || !w.of.watches.Try(weight, w.of.MostWatches) {
		return false
	}
	w.taken += weight
	return true
}

// track records a created watch, or releases the permits of a rejected or cancelled one.
func (w *watchStream) note(a *pb.WatchResponse, weight int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.ended:
		return
	case !a.Canceled:
		w.open[a.WatchId] += weight
		return
	case !a.Created:
		weight = w.open[a.WatchId]
		delete(w.open, a.WatchId)
	}
	w.taken -= weight
	w.of.watches.Give(weight)
}

func (w *watchStream) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ended = true
	w.of.watches.Give(w.taken)
}

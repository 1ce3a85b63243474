package appwall

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/internal/bounds"
)

// What one application may hold on one node, over all its connections.
const (
	mostWatches     = 20_000
	mostOpenStreams = 8_192
	mostLeases      = 100_000  // on all nodes together
	mostCalls       = 16_384   // under way; past it a call gets "too many requests"
	callBytes       = 16 << 10 // of a request that count as one more call

	// mostAnswers limits the bytes of answers that are being read, and separately of answers that wait for their
	// callers. Above the limit a call waits. One answer counts as a quarter at most, so any answer can pass, and one
	// stuck caller stops no other.
	mostAnswers = 128 << 20
	smallAnswer = 16 << 10 // is not counted, since mostCalls bounds these
)

// memory is what the application holds.
type memory struct {
	streams bounds.Streams
	events  bounds.Shared
	calls   bounds.Budget
	unsent  bounds.Budget

	arriving, unread atomic.Int64  // see mostArriving and mostUnread
	announced        bounds.Budget // see mostAnnounced

	// Reads that need no majority must not wait behind reads that need one. No read may wait behind a slow caller.
	local, agreed, streamed, json bounds.Budget
}

// hold waits until b has room for an answer of that size, and returns the function that frees it.
func hold(ctx context.Context, b *bounds.Budget, size int64) (free func(), err error) {
	if size < smallAnswer {
		return func() {}, nil
	}
	size = min(size, mostAnswers/4)
	if err := b.Take(ctx, size, mostAnswers); err != nil {
		return nil, err
	}
	return sync.OnceFunc(func() { b.Give(size) }), nil
}

// bounded serves a call within the bounds on calls and answers.
func (w *World) bounded(ctx context.Context, req any, next grpc.UnaryHandler) (any, error) {
	weight := 1 + int64(proto.Size(req.(proto.Message)))/callBytes
	most := int64(mostCalls)
	reading := &w.memory.agreed
	var reads []*pb.RangeRequest
	switch r := req.(type) {
	case *pb.RangeRequest:
		reads = append(reads, r)
		if r.Serializable {
			reading = &w.memory.local
		}
	case *pb.TxnRequest:
		reads = bounds.Reads(r)
	case *pb.PutRequest:
		if r.PrevKv {
			reads = append(reads, &pb.RangeRequest{Key: r.Key})
		}
	case *pb.DeleteRangeRequest, *pb.LeaseRevokeRequest: // a flood must not keep a lock from being released
		most += most / 4
	case *pb.LeaseLeasesRequest, *pb.LeaseTimeToLiveRequest:
		reads = append(reads, everything())
	}
	if !w.memory.calls.Try(weight, most) {
		return nil, rpctypes.ErrGRPCRequestTooManyRequests
	}
	defer w.memory.calls.Give(weight)
	free, err := hold(ctx, reading, w.mayRead(reads...))
	if err != nil {
		return nil, err
	}
	defer free()
	answer, err := next(ctx, req)
	if err != nil {
		return nil, err
	}
	return w.unsent(ctx, answer)
}

func everything() *pb.RangeRequest { return &pb.RangeRequest{RangeEnd: []byte{0}} }

// mayRead returns about how many bytes these reads can load at most.
func (w *World) mayRead(reads ...*pb.RangeRequest) (size int64) {
	if len(reads) == 0 {
		return 0
	}
	all, largest, count := w.quota.sizes()
	if count {
		w.work.Go(func() {
			ctx, cancel := context.WithTimeout(w.life, history)
			defer cancel()
			_ = w.quota.refresh(ctx, 0) // a later read asks again
		})
	}
	for _, r := range reads {
		switch limit := bounds.Limit(r); {
		case r.CountOnly:
		case len(r.RangeEnd) == 0:
			size += largest
		case limit > 0 && limit < all:
			size += min(all, limit*largest)
		default:
			size += all
		}
	}
	return size
}

// An unsent is a large answer that counts against memory.unsent until gRPC has written it.
type unsent struct {
	answer proto.Message
	free   func()
}

// unsent waits until there is room for an answer, and returns what to give to gRPC.
func (w *World) unsent(ctx context.Context, answer any) (any, error) {
	m := answer.(proto.Message)
	size := int64(proto.Size(m))
	if size < smallAnswer {
		return answer, nil
	}
	free, err := hold(ctx, &w.memory.unsent, size)
	if err != nil {
		return nil, err
	}
	u := &unsent{m, free}
	runtime.AddCleanup(u, func(free func()) { free() }, free) // gRPC may drop the buffers of a broken connection
	return u, nil
}

// Get and Put make u the pool of its own buffer. So gRPC calls Put when it has written the buffer.
func (u *unsent) Get(n int) *[]byte { return new(make([]byte, n)) }
func (u *unsent) Put(*[]byte)       { u.free() }

func (c knownFields) Marshal(v any) (mem.BufferSlice, error) {
	u, ok := v.(*unsent)
	if !ok {
		return c.CodecV2.Marshal(v)
	}
	b, err := proto.Marshal(u.answer)
	u.answer = nil
	if err != nil {
		u.free()
		return nil, err
	}
	return mem.BufferSlice{mem.NewBuffer(&b, u)}, nil
}

// A boundedStream waits before it sends a large answer, while too many are unsent.
type boundedStream struct {
	grpc.ServerStream
	w *World
}

func (s boundedStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if wasCrowdedOut(m) {
		return rpctypes.ErrGRPCRequestTooManyRequests
	}
	return err
}

func (s boundedStream) SendMsg(m any) error {
	m, err := s.w.unsent(s.Context(), m)
	if err != nil {
		return err
	}
	return s.ServerStream.SendMsg(m)
}

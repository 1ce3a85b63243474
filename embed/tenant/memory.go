package tenant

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
	maxWatches     = 20_000
	maxOpenStreams = 8_192
	maxLeases      = 100_000  // on all nodes together
	maxCalls       = 16_384   // in flight; past it a call gets "too many requests"
	callBytes      = 16 << 10 // of a request that count as one more call

	// maxResponseBytes limits the responses that are being read from the store, and separately those that are not sent
	// yet. Above the limit a call waits. One response counts as a quarter at most, so any response can pass, and one
	// stuck caller blocks no other.
	maxResponseBytes   = 128 << 20
	smallResponseBytes = 16 << 10 // is not counted, since maxCalls bounds these

	// countedRangeBytes is the estimate above which a compared range is worth counting. Below it, 1,024 calls run at once.
	countedRangeBytes = maxResponseBytes / 1024
)

// memoryBudgets accounts for the memory that the application holds.
type memoryBudgets struct {
	streams bounds.Streams
	events  bounds.Shared
	calls   bounds.Budget
	unsent  bounds.Budget

	inbound, unread atomic.Int64  // see maxInboundBytes and maxUnreadBytes
	reserved        bounds.Budget // see maxReservedBytes

	// Reads that need no majority must not wait behind reads that need one. No read may wait behind a slow caller.
	serializable, linearizable, streamed, json bounds.Budget
}

// reserveResponse waits until b has capacity for a response of that size, and returns the function that frees it.
func reserveResponse(ctx context.Context, b *bounds.Budget, size int64) (free func(), err error) {
	if size < smallResponseBytes {
		return func() {}, nil
	}
	size = min(size, maxResponseBytes/4)
	if err := b.Acquire(ctx, size, maxResponseBytes); err != nil {
		return nil, err
	}
	return sync.OnceFunc(func() { b.Release(size) }), nil
}

// serveLimited serves a call within maxCalls and maxResponseBytes.
func (ns *Namespace) serveLimited(ctx context.Context, req any, next grpc.UnaryHandler) (any, error) {
	weight := 1 + int64(proto.Size(req.(proto.Message)))/callBytes
	limit := int64(maxCalls)
	reading := &ns.memory.linearizable
	var reads, compared []*pb.RangeRequest
	switch r := req.(type) {
	case *pb.RangeRequest:
		reads = append(reads, r)
		if r.Serializable {
			reading = &ns.memory.serializable
		}
	case *pb.TxnRequest:
		reads, compared = bounds.Reads(r)
	case *pb.PutRequest:
		if r.PrevKv {
			reads = append(reads, &pb.RangeRequest{Key: r.Key})
		}
	case *pb.DeleteRangeRequest, *pb.LeaseRevokeRequest: // a flood must not keep a lock from being released
		limit += limit / 4
	case *pb.LeaseLeasesRequest, *pb.LeaseTimeToLiveRequest:
		reads = append(reads, allKeys())
	}
	if !ns.memory.calls.TryAcquire(weight, limit) {
		return nil, rpctypes.ErrGRPCRequestTooManyRequests
	}
	defer ns.memory.calls.Release(weight)
	free, err := reserveResponse(ctx, reading, ns.estimateReadBytes(reads...)+ns.estimateComparedBytes(ctx, compared))
	if err != nil {
		return nil, err
	}
	defer free()
	resp, err := next(ctx, req)
	if err != nil {
		return nil, err
	}
	return ns.trackUnsent(ctx, resp)
}

func allKeys() *pb.RangeRequest { return &pb.RangeRequest{RangeEnd: []byte{0}} }

// estimateReadBytes returns an approximate upper bound for what these reads load.
func (ns *Namespace) estimateReadBytes(reads ...*pb.RangeRequest) (size int64) {
	if len(reads) == 0 {
		return 0
	}
	all, largest, stale := ns.quota.sizes()
	if stale {
		ns.wg.Go(func() {
			ctx, cancel := context.WithTimeout(ns.ctx, historyRetention)
			defer cancel()
			_ = ns.quota.refresh(ctx, 0) // a later read retries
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

// estimateComparedBytes is estimateReadBytes for the ranges that a transaction compares. Those are mostly small or empty,
// and a write holds its reservation until it is committed. So their keys are counted, which reads only the index.
func (ns *Namespace) estimateComparedBytes(ctx context.Context, ranges []*pb.RangeRequest) (size int64) {
	for _, r := range ranges {
		if size >= maxResponseBytes/4 { // a larger reservation counts no more
			break
		}
		estimate := ns.estimateReadBytes(r)
		count := &pb.RangeRequest{Key: r.Key, RangeEnd: r.RangeEnd, CountOnly: true, Serializable: true}
		if estimate > countedRangeBytes && len(ranges) <= ns.cfg.MaxTxnOps && ns.keyspace.prefixRange(&count.Key, &count.RangeEnd) == nil {
			if found, err := ns.kv.Range(ctx, count); err == nil {
				estimate = min(estimate, found.Count*ns.estimateReadBytes(&pb.RangeRequest{Key: r.Key}))
			}
		}
		size += estimate
	}
	return size
}

// An unsentResponse is a large response that counts against memoryBudgets.unsent until gRPC has written it.
type unsentResponse struct {
	resp proto.Message
	free func()
}

// trackUnsent waits for capacity for resp, and returns the message to pass to gRPC.
func (ns *Namespace) trackUnsent(ctx context.Context, resp any) (any, error) {
	m := resp.(proto.Message)
	size := int64(proto.Size(m))
	if size < smallResponseBytes {
		return resp, nil
	}
	free, err := reserveResponse(ctx, &ns.memory.unsent, size)
	if err != nil {
		return nil, err
	}
	u := &unsentResponse{m, free}
	runtime.AddCleanup(u, func(free func()) { free() }, free) // gRPC may drop the buffers of a broken connection
	return u, nil
}

// Get and Put make u the pool of its own buffer. So gRPC calls Put when it has written the buffer.
func (u *unsentResponse) Get(n int) *[]byte { return new(make([]byte, n)) }
func (u *unsentResponse) Put(*[]byte)       { u.free() }

func (c strictCodec) Marshal(v any) (mem.BufferSlice, error) {
	u, ok := v.(*unsentResponse)
	if !ok {
		return c.CodecV2.Marshal(v)
	}
	b, err := proto.Marshal(u.resp)
	u.resp = nil
	if err != nil {
		u.free()
		return nil, err
	}
	return mem.BufferSlice{mem.NewBuffer(&b, u)}, nil
}

// A boundedStream waits before it sends a large response, while too many are unsent.
type boundedStream struct {
	grpc.ServerStream
	ns *Namespace
}

func (s boundedStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if wasRejectedEarly(m) {
		return rpctypes.ErrGRPCRequestTooManyRequests
	}
	return err
}

func (s boundedStream) SendMsg(m any) error {
	m, err := s.ns.trackUnsent(s.Context(), m)
	if err != nil {
		return err
	}
	return s.ServerStream.SendMsg(m)
}

package router

import (
	"bytes"
	"context"
	"errors"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/wait"
)

// This file has the services of a router's client. Each call goes to the router's target, with the same rules as on the
// member's own client.

// earlyRejectKV consults admission control before clientv3 copies a put's key and value. A flooding program shares its
// CPU with its member. At ten times the capacity, copying and converting errors would cost more than the admitted puts.
type earlyRejectKV struct {
	clientv3.KV
	router *Router
}

func (k earlyRejectKV) Put(ctx context.Context, key, value string, opts ...clientv3.OpOption) (*clientv3.PutResponse, error) {
	if t := k.router.currentTarget(); len(opts) == 0 && t != nil && t.calls.RefusesPut != nil && t.calls.RefusesPut(ctx, key) {
		return nil, rpctypes.ErrTooManyRequests
	}
	return k.KV.Put(ctx, key, value, opts...)
}

type routerKV struct{ router *Router }

func (k *routerKV) Range(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (*pb.RangeResponse, error) {
	read := func(ctx context.Context, t *target) (*pb.RangeResponse, error) {
		return t.calls.KV.Range(ctx, in, o...)
	}
	if !in.Serializable && !bytes.Equal(in.Key, quorumCheckKey) { // a watch must see all changes after this read
		if err := k.router.pending.wait(ctx); err != nil {
			return nil, err
		}
	}
	return retryRead(ctx, k.router, in, in.Serializable, read)
}

// retryRead makes a read, and retries it if the member is removed from its cluster meanwhile. After a removal, the
// process keeps running and clears the router. The retry then waits for the next target, as a later read would. The
// same holds for a target that was replaced, and then stopped.
func retryRead[T response](ctx context.Context, rt *Router, req any, serializable bool, read func(context.Context, *target) (T, error)) (v T, err error) {
	for {
		initial := rt.currentTarget()
		if serializable {
			v, err = monotonicRead(ctx, rt, func(t *target) (T, error) { return read(ctx, t) })
		} else {
			v, err = readWithFailover(ctx, rt, req, func(ctx context.Context, t *target) (T, error) {
				v, err := read(ctx, t)
				rt.seen.record(t, v.GetHeader().GetRevision())
				if err == nil {
					t.confirmQuorum()
				}
				return v, err
			})
		}
		replaced := errors.Is(err, failure.ErrStopped) && rt.currentTarget() != initial
		if (!errors.Is(err, failure.ErrRemoved) && !replaced) || rt.ctx.Err() != nil {
			return v, err
		}
		if !wait.Sleep(ctx, inprocess.MinBackoff) {
			return v, ctx.Err()
		}
	}
}

func (k *routerKV) RangeStream(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (grpc.ServerStreamingClient[pb.RangeStreamResponse], error) {
	if in.Serializable && k.router.seen.remote.Load() > 0 { // the member must catch up before the stream begins
		if _, err := k.Range(ctx, &pb.RangeRequest{Key: quorumCheckKey, CountOnly: true, Serializable: true}); err != nil {
			return nil, err
		}
	}
	return withTarget(ctx, k.router, func(t *target) (grpc.ServerStreamingClient[pb.RangeStreamResponse], error) {
		return t.calls.KV.RangeStream(ctx, in, o...)
	})
}

func (k *routerKV) Put(ctx context.Context, in *pb.PutRequest, o ...grpc.CallOption) (*pb.PutResponse, error) {
	return writeAfterWatches(ctx, k.router, func(t *target) (*pb.PutResponse, error) { return t.calls.KV.Put(ctx, in, o...) })
}

func (k *routerKV) DeleteRange(ctx context.Context, in *pb.DeleteRangeRequest, o ...grpc.CallOption) (*pb.DeleteRangeResponse, error) {
	return writeAfterWatches(ctx, k.router, func(t *target) (*pb.DeleteRangeResponse, error) { return t.calls.KV.DeleteRange(ctx, in, o...) })
}

func (k *routerKV) Txn(ctx context.Context, in *pb.TxnRequest, o ...grpc.CallOption) (*pb.TxnResponse, error) {
	call := func(ctx context.Context, t *target) (*pb.TxnResponse, error) { return t.calls.KV.Txn(ctx, in, o...) }
	if inprocess.OnlyReads(in) {
		return retryRead(ctx, k.router, in, isSerializable(in), call)
	}
	return writeAfterWatches(ctx, k.router, func(t *target) (*pb.TxnResponse, error) { return call(ctx, t) })
}

func (k *routerKV) Compact(ctx context.Context, in *pb.CompactionRequest, o ...grpc.CallOption) (*pb.CompactionResponse, error) {
	return withTarget(ctx, k.router, func(t *target) (*pb.CompactionResponse, error) { return t.calls.KV.Compact(ctx, in, o...) })
}

type routerLease struct{ router *Router }

func (l *routerLease) LeaseGrant(ctx context.Context, in *pb.LeaseGrantRequest, o ...grpc.CallOption) (*pb.LeaseGrantResponse, error) {
	return withTarget(ctx, l.router, func(t *target) (*pb.LeaseGrantResponse, error) { return t.calls.Lease.LeaseGrant(ctx, in, o...) })
}

func (l *routerLease) LeaseRevoke(ctx context.Context, in *pb.LeaseRevokeRequest, o ...grpc.CallOption) (*pb.LeaseRevokeResponse, error) {
	return writeAfterWatches(ctx, l.router, func(t *target) (*pb.LeaseRevokeResponse, error) { return t.calls.Lease.LeaseRevoke(ctx, in, o...) })
}

func (l *routerLease) LeaseKeepAlive(ctx context.Context, o ...grpc.CallOption) (pb.Lease_LeaseKeepAliveClient, error) {
	return withTarget(ctx, l.router, func(t *target) (pb.Lease_LeaseKeepAliveClient, error) {
		return t.calls.Lease.LeaseKeepAlive(ctx, o...)
	})
}

func (l *routerLease) LeaseTimeToLive(ctx context.Context, in *pb.LeaseTimeToLiveRequest, o ...grpc.CallOption) (*pb.LeaseTimeToLiveResponse, error) {
	return withTarget(ctx, l.router, func(t *target) (*pb.LeaseTimeToLiveResponse, error) {
		return t.calls.Lease.LeaseTimeToLive(ctx, in, o...)
	})
}

func (l *routerLease) LeaseLeases(ctx context.Context, in *pb.LeaseLeasesRequest, o ...grpc.CallOption) (*pb.LeaseLeasesResponse, error) {
	return withTarget(ctx, l.router, func(t *target) (*pb.LeaseLeasesResponse, error) { return t.calls.Lease.LeaseLeases(ctx, in, o...) })
}

// routerConn is a connection to the router's target, for all calls that need not be fast.
type routerConn struct{ router *Router }

func (c routerConn) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	var r response
	var err error
	switch kv := (&routerKV{c.router}); in := in.(type) {
	case *pb.RangeRequest:
		r, err = kv.Range(ctx, in)
	case *pb.TxnRequest:
		r, err = kv.Txn(ctx, in)
	default:
		if mayWriteKeys(method) {
			if err := c.router.pending.wait(ctx); err != nil {
				return err
			}
		}
		_, err = withTarget(ctx, c.router, func(t *target) (any, error) {
			err := t.calls.Invoke(ctx, method, in, out, o...)
			if r, ok := out.(response); ok && err == nil {
				c.router.seen.record(t, r.GetHeader().GetRevision())
			}
			return nil, err
		})
		return err
	}
	if err != nil {
		return err
	}
	return inprocess.CopyMessage(out, r)
}

// mayWriteKeys reports whether a gRPC method other than Txn may cause events.
func mayWriteKeys(method string) bool {
	switch method {
	case pb.KV_Put_FullMethodName, pb.KV_DeleteRange_FullMethodName, pb.Lease_LeaseRevoke_FullMethodName:
		return true
	}
	return strings.HasPrefix(method, "/v3lockpb.") || strings.HasPrefix(method, "/v3electionpb.")
}

// NewStream opens a stream. Its watches survive a change of member, like the client's own.
func (c routerConn) NewStream(ctx context.Context, d *grpc.StreamDesc, method string, o ...grpc.CallOption) (grpc.ClientStream, error) {
	if err := c.router.awaitFirstLeader(ctx); err != nil {
		return nil, err
	}
	if method == pb.Watch_Watch_FullMethodName {
		return inprocess.NewWatchStream(ctx, c.router.watcher.newWatcher()), nil
	}
	return withTarget(ctx, c.router, func(t *target) (grpc.ClientStream, error) { return t.calls.NewStream(ctx, d, method, o...) })
}

package clientslot

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/wait"
)

// This file has the services of a slot's client. Each call goes to the slot's
// occupant, with the same rules as on the member's own client.

// refusingKV asks the door before clientv3 copies a put's key and value. A flooding program shares its
// processor with its member. At ten times the capacity, those copies and the conversion of the errors would
// take more time than the puts that pass.
type refusingKV struct {
	clientv3.KV
	slot *Slot
}

func (k refusingKV) Put(ctx context.Context, key, value string, opts ...clientv3.OpOption) (*clientv3.PutResponse, error) {
	if m := k.slot.now(); len(opts) == 0 && m != nil && m.calls.RefusesPut != nil && m.calls.RefusesPut(ctx, key) {
		return nil, rpctypes.ErrTooManyRequests
	}
	return k.KV.Put(ctx, key, value, opts...)
}

type slotKV struct{ slot *Slot }

func (k *slotKV) Range(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (*pb.RangeResponse, error) {
	read := func(ctx context.Context, m *occupant) (*pb.RangeResponse, error) {
		return m.calls.KV.Range(ctx, in, o...)
	}
	return reread(ctx, k.slot, in, in.Serializable, read)
}

// reread makes a read, and retries it if the member is removed from its cluster meanwhile.
// After a removal, the process keeps running and empties the slot. The retry then waits for the
// next occupant, as a later read would. The same holds for an occupant that was replaced, and then
// stopped.
func reread[T answer](ctx context.Context, s *Slot, req any, serializable bool, read func(context.Context, *occupant) (T, error)) (v T, err error) {
	for {
		asked := s.now()
		if serializable {
			v, err = forward(ctx, s, func(by *occupant) (T, error) { return read(ctx, by) })
		} else {
			v, err = movable(ctx, s, req, func(ctx context.Context, by *occupant) (T, error) {
				v, err := read(ctx, by)
				s.seen.note(by, v.GetHeader().GetRevision())
				if err == nil {
					by.answered()
				}
				return v, err
			})
		}
		replaced := errors.Is(err, failure.ErrStopped) && s.now() != asked
		if !errors.Is(err, failure.ErrRemoved) && !replaced || s.life.Err() != nil {
			return v, err
		}
		if !wait.Sleep(ctx, inprocess.FirstPause) {
			return v, ctx.Err()
		}
	}
}

func (k *slotKV) RangeStream(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (grpc.ServerStreamingClient[pb.RangeStreamResponse], error) {
	if in.Serializable && k.slot.seen.far.Load() > 0 { // the member must catch up before the stream begins
		if _, err := k.Range(ctx, &pb.RangeRequest{Key: proofKey, CountOnly: true, Serializable: true}); err != nil {
			return nil, err
		}
	}
	return on(ctx, k.slot, func(m *occupant) (grpc.ServerStreamingClient[pb.RangeStreamResponse], error) {
		return m.calls.KV.RangeStream(ctx, in, o...)
	})
}

func (k *slotKV) Put(ctx context.Context, in *pb.PutRequest, o ...grpc.CallOption) (*pb.PutResponse, error) {
	return noted(ctx, k.slot, func(m *occupant) (*pb.PutResponse, error) { return m.calls.KV.Put(ctx, in, o...) })
}

func (k *slotKV) DeleteRange(ctx context.Context, in *pb.DeleteRangeRequest, o ...grpc.CallOption) (*pb.DeleteRangeResponse, error) {
	return noted(ctx, k.slot, func(m *occupant) (*pb.DeleteRangeResponse, error) { return m.calls.KV.DeleteRange(ctx, in, o...) })
}

func (k *slotKV) Txn(ctx context.Context, in *pb.TxnRequest, o ...grpc.CallOption) (*pb.TxnResponse, error) {
	call := func(ctx context.Context, m *occupant) (*pb.TxnResponse, error) { return m.calls.KV.Txn(ctx, in, o...) }
	if inprocess.OnlyReads(in) {
		return reread(ctx, k.slot, in, isSerializable(in), call)
	}
	return noted(ctx, k.slot, func(m *occupant) (*pb.TxnResponse, error) { return call(ctx, m) })
}

func (k *slotKV) Compact(ctx context.Context, in *pb.CompactionRequest, o ...grpc.CallOption) (*pb.CompactionResponse, error) {
	return on(ctx, k.slot, func(m *occupant) (*pb.CompactionResponse, error) { return m.calls.KV.Compact(ctx, in, o...) })
}

type slotLease struct{ slot *Slot }

func (l *slotLease) LeaseGrant(ctx context.Context, in *pb.LeaseGrantRequest, o ...grpc.CallOption) (*pb.LeaseGrantResponse, error) {
	return on(ctx, l.slot, func(m *occupant) (*pb.LeaseGrantResponse, error) { return m.calls.Lease.LeaseGrant(ctx, in, o...) })
}

func (l *slotLease) LeaseRevoke(ctx context.Context, in *pb.LeaseRevokeRequest, o ...grpc.CallOption) (*pb.LeaseRevokeResponse, error) {
	return noted(ctx, l.slot, func(m *occupant) (*pb.LeaseRevokeResponse, error) { return m.calls.Lease.LeaseRevoke(ctx, in, o...) })
}

func (l *slotLease) LeaseKeepAlive(ctx context.Context, o ...grpc.CallOption) (pb.Lease_LeaseKeepAliveClient, error) {
	return on(ctx, l.slot, func(m *occupant) (pb.Lease_LeaseKeepAliveClient, error) {
		return m.calls.Lease.LeaseKeepAlive(ctx, o...)
	})
}

func (l *slotLease) LeaseTimeToLive(ctx context.Context, in *pb.LeaseTimeToLiveRequest, o ...grpc.CallOption) (*pb.LeaseTimeToLiveResponse, error) {
	return on(ctx, l.slot, func(m *occupant) (*pb.LeaseTimeToLiveResponse, error) {
		return m.calls.Lease.LeaseTimeToLive(ctx, in, o...)
	})
}

func (l *slotLease) LeaseLeases(ctx context.Context, in *pb.LeaseLeasesRequest, o ...grpc.CallOption) (*pb.LeaseLeasesResponse, error) {
	return on(ctx, l.slot, func(m *occupant) (*pb.LeaseLeasesResponse, error) { return m.calls.Lease.LeaseLeases(ctx, in, o...) })
}

// slotConn is a connection to the member in the slot, for all calls that need not be fast.
type slotConn struct{ slot *Slot }

func (c slotConn) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	var r answer
	var err error
	switch kv := (&slotKV{c.slot}); in := in.(type) {
	case *pb.RangeRequest:
		r, err = kv.Range(ctx, in)
	case *pb.TxnRequest:
		r, err = kv.Txn(ctx, in)
	default:
		_, err = on(ctx, c.slot, func(m *occupant) (any, error) {
			err := m.calls.Invoke(ctx, method, in, out, o...)
			if r, ok := out.(answer); ok && err == nil {
				c.slot.seen.note(m, r.GetHeader().GetRevision())
			}
			return nil, err
		})
		return err
	}
	if err != nil {
		return err
	}
	return inprocess.Hand(out, r)
}

// NewStream opens a stream. Its watches survive a change of member, like the client's own.
func (c slotConn) NewStream(ctx context.Context, d *grpc.StreamDesc, method string, o ...grpc.CallOption) (grpc.ClientStream, error) {
	if err := c.slot.awaitStart(ctx); err != nil {
		return nil, err
	}
	if method == pb.Watch_Watch_FullMethodName {
		return inprocess.NewWatches(ctx, c.slot.watcher), nil
	}
	return on(ctx, c.slot, func(m *occupant) (grpc.ClientStream, error) { return m.calls.NewStream(ctx, d, method, o...) })
}

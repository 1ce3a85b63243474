package router

import (
	"context"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// revisions keeps serializable reads monotonic. They are served from one member's local state, and the next call may
// reach another member that lags. So the router tracks the highest revision that it has seen. If a response is older,
// it makes a linearizable read, so that the member catches up, and then retries.
type revisions struct {
	all    atomic.Int64 // from any target
	remote atomic.Int64 // the highest revision from members of other processes
}

type response interface{ GetHeader() *pb.ResponseHeader }

// RemoteRevision returns the highest revision that a member of another process has returned, or 0.
func (rt *Router) RemoteRevision() int64 { return rt.seen.remote.Load() }

func (r *revisions) record(t *target, rev int64) {
	storeMax(&r.all, rev)
	if t.isRemote {
		storeMax(&r.remote, rev)
	}
}

func storeMax(to *atomic.Int64, rev int64) {
	for old := to.Load(); rev > old && !to.CompareAndSwap(old, rev); {
		old = to.Load()
	}
}

// floor returns the lowest acceptable revision for a response from t. For the local member only remote revisions count,
// because it must serve serializable reads even without a quorum.
func (r *revisions) floor(t *target) int64 {
	if t.isRemote {
		return r.all.Load()
	}
	return r.remote.Load()
}

// callAndRecord makes one call on the router's target, and records the revision of the response.
func callAndRecord[T response](ctx context.Context, rt *Router, f func(*target) (T, error)) (T, error) {
	return withTarget(ctx, rt, func(t *target) (T, error) {
		v, err := f(t)
		rt.seen.record(t, v.GetHeader().GetRevision())
		return v, err
	})
}

// monotonicRead is like callAndRecord, for a serializable read. Its response is never older than an earlier one.
func monotonicRead[T response](ctx context.Context, rt *Router, read func(*target) (T, error)) (T, error) {
	return callAndRecord(ctx, rt, func(t *target) (T, error) {
		for probed := false; ; probed = true {
			floor := rt.seen.floor(t)
			v, err := read(t)
			behind := err == nil && v.GetHeader().GetRevision() < floor
			mayLackRevision := !probed && floor != 0 && rpctypes.Error(err) == rpctypes.ErrFutureRev
			if !behind && !mayLackRevision {
				return v, err
			}
			// This read is linearizable, so the member answers it only after it has caught up.
			r, err := t.calls.KV.Range(ctx, &pb.RangeRequest{Key: quorumCheckKey, CountOnly: true})
			if err != nil {
				var zero T
				return zero, err
			}
			if rev := r.GetHeader().GetRevision(); rev < floor { // the majority has a lower revision: the cluster was recreated
				rt.seen.all.Store(rev)
				rt.seen.remote.Store(0)
			}
		}
	})
}

// isSerializable reports whether etcd serves a transaction from one member's local state.
func isSerializable(t *pb.TxnRequest) bool {
	for _, ops := range [][]*pb.RequestOp{t.GetSuccess(), t.GetFailure()} {
		for _, op := range ops {
			if !op.GetRequestRange().GetSerializable() {
				return false
			}
		}
	}
	return true
}

package router

import (
	"bytes"
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/wait"
)

// The member of this process may hang, or may have found no leader yet. Calls must not pay for that if
// another member can serve them, or if the leader is only a moment away.

// A dismissal is a context that the next Dismiss cancels.
type dismissal struct {
	ctx    context.Context
	cancel context.CancelFunc
}

func newDismissal() *dismissal {
	ctx, cancel := context.WithCancel(context.Background())
	return &dismissal{ctx, cancel}
}

// TryLocal makes a call on the member m. If req is a linearizable read, [Router.Dismiss] cancels the call, and moved is
// true: the caller then retries through the router. Otherwise a lease renewal would time out although another member is
// available.
func TryLocal[T any](ctx context.Context, rt *Router, m LocalMember, req any, call func(context.Context) (T, error)) (v T, moved bool, err error) {
	read, _ := req.(*pb.RangeRequest)
	txn, _ := req.(*pb.TxnRequest)
	linearizableRange := read != nil && !read.Serializable
	linearizableTxn := txn != nil && inprocess.OnlyReads(txn) && !isSerializable(txn)
	if !linearizableRange && !linearizableTxn {
		v, err = call(ctx)
		return v, false, err
	}
	localCtx, cancel := wait.MergeCancel(ctx, rt.dismissal.Load().ctx)
	defer cancel()
	// A read that waits for the database ignores its context. So a quorum check first waits for a read that runs on
	// another goroutine. Doing that for all reads would slow them down.
	if bytes.Equal(read.GetKey(), quorumCheckKey) {
		_ = m.CheckResponsive(localCtx) // the call itself reports a member that has ended
	}
	if err = localCtx.Err(); err == nil {
		v, err = call(localCtx)
	}
	return v, err != nil && localCtx.Err() != nil && ctx.Err() == nil, err
}

// readWithFailover makes a read on the router's target, and on its successor if it is dismissed meanwhile.
func readWithFailover[T any](ctx context.Context, rt *Router, req any, read func(context.Context, *target) (T, error)) (v T, err error) {
	for moved := true; moved; {
		moved = false
		v, err = withTarget(ctx, rt, func(t *target) (v T, err error) {
			if t.isRemote {
				return read(ctx, t)
			}
			v, moved, err = TryLocal(ctx, rt, t.member, req, func(ctx context.Context) (T, error) { return read(ctx, t) })
			return v, err
		})
	}
	return v, err
}

// firstLeaderTimeout is how long a stream waits for the first leader. It covers a start and an election.
const firstLeaderTimeout = 5 * time.Second

// errStarting has a code after which clients open their stream again, perhaps at another machine.
var errStarting = status.Error(codes.Unavailable, "quorate: this machine has found no majority since its start; see peer status")

// awaitFirstLeader delays a stream that requires a leader until the target has had one. etcd accepts no connection
// before that. Its clients abandon a watch permanently at "no leader", so no restart may cause that error.
func (rt *Router) awaitFirstLeader(ctx context.Context) error {
	if !inprocess.RequiresLeader(ctx) {
		return nil
	}
	timeout := time.NewTimer(firstLeaderTimeout)
	defer timeout.Stop()
	for {
		rt.mu.Lock()
		t, changed := rt.currentTarget(), rt.quorumChanged.Changed()
		rt.mu.Unlock()
		var ready <-chan struct{}
		if t != nil {
			m, starts := t.member.(interface{ Ready() <-chan struct{} })
			if !starts {
				return nil
			}
			ready = m.Ready()
		}
		select {
		case <-ready:
			return nil
		case <-rt.ctx.Done():
			return nil // the stream reports that
		case <-changed:
		case <-timeout.C:
			return errStarting
		case <-ctx.Done():
			return status.FromContextError(ctx.Err()).Err()
		}
	}
}

package clientslot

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

// A stay lasts until the next Dismiss.
type stay struct {
	ctx context.Context
	end context.CancelFunc
}

func newStay() *stay {
	ctx, end := context.WithCancel(context.Background())
	return &stay{ctx, end}
}

// TryLocal makes a call on the member m. If req is a linearizable read, [Slot.Dismiss] ends the call, and moved is
// true: the caller then repeats it through the router. Otherwise the renewal of a lease would wait for its own timeout,
// although another member serves.
func TryLocal[T any](ctx context.Context, s *Slot, m LocalMember, req any, call func(context.Context) (T, error)) (v T, moved bool, err error) {
	read, _ := req.(*pb.RangeRequest)
	txn, _ := req.(*pb.TxnRequest)
	if (read == nil || read.Serializable) && (txn == nil || !inprocess.OnlyReads(txn) || isSerializable(txn)) {
		v, err = call(ctx)
		return v, false, err
	}
	here, cancel := wait.MergeCancel(ctx, s.stay.Load().ctx)
	defer cancel()
	// A read that waits for the database ignores its context. So a quorum check first waits for a read that runs on
	// another goroutine. Doing that for all reads would slow them down.
	if a, ok := m.(interface{ Answers(context.Context) error }); ok && bytes.Equal(read.GetKey(), quorumCheckKey) {
		_ = a.Answers(here) // the call itself reports a member that has ended
	}
	if err = here.Err(); err == nil {
		v, err = call(here)
	}
	return v, err != nil && here.Err() != nil && ctx.Err() == nil, err
}

// movable makes a read on the router's target, and on its successor if it is dismissed meanwhile.
func movable[T any](ctx context.Context, s *Slot, req any, read func(context.Context, *target) (T, error)) (v T, err error) {
	for moved := true; moved; {
		moved = false
		v, err = on(ctx, s, func(by *target) (v T, err error) {
			if by.isRemote {
				return read(ctx, by)
			}
			v, moved, err = TryLocal(ctx, s, by.member, req, func(ctx context.Context) (T, error) { return read(ctx, by) })
			return v, err
		})
	}
	return v, err
}

// firstLeaderWait is how long a stream waits for the first leader. It covers a start and an election.
const firstLeaderWait = 5 * time.Second

// errStarting has a code after which clients open their stream again, perhaps at another machine.
var errStarting = status.Error(codes.Unavailable, "quorate: this machine has found no majority since its start; see peer status")

// awaitStart holds back a stream that requires a leader until the target has had one. etcd accepts no connection before
// that. Its clients give up a watch for good at "no leader", so no restart may cause that error.
func (s *Slot) awaitStart(ctx context.Context) error {
	if !inprocess.RequiresLeader(ctx) {
		return nil
	}
	timeout := time.NewTimer(firstLeaderWait)
	defer timeout.Stop()
	for {
		s.mu.Lock()
		o, changed := s.now(), s.news.Changed()
		s.mu.Unlock()
		var ready <-chan struct{}
		if o != nil {
			m, starts := o.member.(interface{ Ready() <-chan struct{} })
			if !starts {
				return nil
			}
			ready = m.Ready()
		}
		select {
		case <-ready:
			return nil
		case <-s.life.Done():
			return nil // the stream reports that
		case <-changed:
		case <-timeout.C:
			return errStarting
		case <-ctx.Done():
			return status.FromContextError(ctx.Err()).Err()
		}
	}
}

package inprocess

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	"go.etcd.io/etcd/server/v3/storage"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// quotaGate makes etcd's "no space" a refusal. etcd looks at the quota before it
// sends a write, and again when the write's turn comes. What finds the quota reached
// only then takes effect, and is answered as if it had not: a lock would be held by
// nobody, and a queue have an item twice.
type quotaGate struct {
	Srv     atomic.Pointer[etcdserver.EtcdServer] // nil until the member runs
	Reached atomic.Bool                           // at some time: alarms are worth a look
}

var errQuotaReached = status.Error(codes.Unavailable, "the database reached its quota during this write, and nobody knows whether it took effect")

// Spend makes a call that may need space. "No space" is said only of what was not
// sent.
func Spend[T any](ctx context.Context, g *quotaGate, req any, next func(context.Context) (T, error)) (T, error) {
	if g.isFull(ctx, req) {
		var zero T
		return zero, rpctypes.ErrGRPCNoSpace
	}
	v, err := next(ctx)
	if takesSpace(req) && errors.Is(err, rpctypes.ErrGRPCNoSpace) {
		g.Reached.Store(true)
		err = errQuotaReached
	}
	return v, err
}

// isFull says whether the cluster has no space for req, and sees that all members
// know.
func (g *quotaGate) isFull(ctx context.Context, req any) bool {
	s := g.Srv.Load()
	if s == nil || !takesSpace(req) {
		return false
	}
	if g.Reached.Load() && isAlarmed(s) {
		return true
	}
	quota := s.Cfg.QuotaBackendBytes
	full := quota > 0 && s.Backend().Size()+int64(new(storage.BackendQuota).Cost(req)) >= quota
	if full && !isAlarmed(s) {
		// If this is not heard, the next write says it again.
		s.Alarm(ctx, &pb.AlarmRequest{MemberID: uint64(s.MemberID()), Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE})
	}
	return full
}

func isAlarmed(s *etcdserver.EtcdServer) bool {
	return slices.ContainsFunc(s.Alarms(), func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_NOSPACE })
}

func takesSpace(req any) bool {
	switch r := req.(type) {
	case *pb.PutRequest, *pb.LeaseGrantRequest:
		return true
	case *pb.TxnRequest:
		return NeedsSpace(r)
	}
	return false
}

// Past makes the call of next without etcd's own look at the quota. That is a look at the
// database with which the server began, also when a copy of the leader's has long taken
// its place: a member whose old file was full would refuse for ever, and raise the alarm
// for all each time.
func (g *quotaGate) Past(ctx context.Context, req any, next grpc.UnaryHandler) (any, error) {
	s := g.Srv.Load()
	if s == nil {
		return next(ctx, req)
	}
	switch r := req.(type) {
	case *pb.PutRequest:
		return v3rpc.NewKVServer(s).Put(ctx, r)
	case *pb.TxnRequest:
		return v3rpc.NewKVServer(s).Txn(ctx, r)
	case *pb.LeaseGrantRequest:
		return v3rpc.NewLeaseServer(s).LeaseGrant(ctx, r)
	}
	return next(ctx, req)
}

package inprocess

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// Only the raft leader ends leases that nobody renewed. But one that was stopped for
// longer than a lease lasts finds them all overdue when it goes on, and asks whether it
// still leads only if its clock has not ticked lately (isActive in etcd's server.go;
// etcd#15247). By the time it proposes to end them it may follow the next leader, who has
// renewed them all, and raft hands the proposals on to that one.
//
// So a member that hands a proposal on has no business ending leases, unless a client
// asked it to: revocations remember who was asked for, and keeps others from leaving.
type revocations struct {
	mu    sync.Mutex
	asked map[int64]int // by lease: the calls that are under way
}

// Ask notes a client's call to end a lease, until done.
func (r *revocations) Ask(lease int64) (done func()) {
	r.add(lease, 1)
	return func() { r.add(lease, -1) }
}

func (r *revocations) add(lease int64, n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.asked == nil {
		r.asked = map[int64]int{}
	}
	if r.asked[lease] += n; r.asked[lease] == 0 {
		delete(r.asked, lease)
	}
}

func (r *revocations) IsAsked(lease int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.asked[lease] > 0
}

func (l *directLease) LeaseRevoke(ctx context.Context, in *pb.LeaseRevokeRequest, o ...grpc.CallOption) (*pb.LeaseRevokeResponse, error) {
	defer l.revocations.Ask(in.ID)()
	return l.LeaseClient.LeaseRevoke(ctx, in, o...)
}

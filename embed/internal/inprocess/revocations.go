package inprocess

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// revocations tracks the leases that clients are revoking. The raft port drops all other forwarded revocations.
//
// Only the raft leader revokes expired leases. But a leader that was paused for longer than a TTL finds all leases
// expired when it resumes. It verifies its leadership only if raft's clock has not ticked recently (isActive in etcd's
// server.go; etcd#15247). By the time it proposes the revocations, it may follow a new leader that has renewed the
// leases, and raft would forward the proposals to that leader.
type revocations struct {
	mu       sync.Mutex
	inFlight map[int64]int // number of revoke calls, by lease ID
}

// Track records a client's call to revoke a lease, until done is called.
func (r *revocations) Track(lease int64) (done func()) {
	r.add(lease, 1)
	return func() { r.add(lease, -1) }
}

func (r *revocations) add(lease int64, n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.inFlight == nil {
		r.inFlight = map[int64]int{}
	}
	r.inFlight[lease] += n
	if r.inFlight[lease] == 0 {
		delete(r.inFlight, lease)
	}
}

func (r *revocations) IsRequested(lease int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.inFlight[lease] > 0
}

func (l *directLease) LeaseRevoke(ctx context.Context, in *pb.LeaseRevokeRequest, o ...grpc.CallOption) (*pb.LeaseRevokeResponse, error) {
	defer l.revocations.Track(in.ID)()
	return AdmitWrite(ctx, l.quota, Describe(ctx, in), func(ctx context.Context) (*pb.LeaseRevokeResponse, error) {
		return l.LeaseClient.LeaseRevoke(ctx, in, o...)
	})
}

package tenant

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/internal/space"
)

// noSuchLease replaces a lease that is not the application's. etcd issues only positive IDs, so it treats this one
// exactly like an expired lease.
const noSuchLease = math.MinInt64 + 1

const maxCachedLeases = 10_000

// leaseOwner tracks which leases are the application's. etcd never reuses an ID, so ownership can be cached.
type leaseOwner struct {
	part Part

	mu         sync.Mutex
	known      map[int64]bool
	grantsLeft int64 // grants until the leases are counted again
}

// recountGrants is how many leases a node grants between two counts. Workers may have as many beyond the limit.
const recountGrants = 1000

var errTooManyLeases = status.Errorf(codes.ResourceExhausted,
	"the application has %d leases, which is the limit: revoke some, or let keys share a lease", maxLeases)

// admit refuses a grant past the limit on leases.
func (l *leaseOwner) admit(ctx context.Context) error {
	l.mu.Lock()
	l.grantsLeft--
	counted := l.grantsLeft >= 0
	l.mu.Unlock()
	if counted {
		return nil
	}
	n, err := l.part.countLeases(ctx)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.grantsLeft = min(maxLeases-n, recountGrants) - 1
	if l.grantsLeft < 0 && (!space.MayUseReserve(ctx) || n >= maxLeases+recountGrants) {
		return errTooManyLeases
	}
	return nil
}

func (l *leaseOwner) remember(id int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.known == nil || len(l.known) >= maxCachedLeases {
		l.known = map[int64]bool{}
	}
	l.known[id] = true
}

// resolve returns id if it is 0 or a lease of the application, and noSuchLease otherwise.
func (l *leaseOwner) resolve(ctx context.Context, id int64) (int64, error) {
	if id == 0 {
		return 0, nil
	}
	l.mu.Lock()
	known := l.known[id]
	l.mu.Unlock()
	if known {
		return id, nil
	}
	for _, local := range []bool{true, false} { // only a linearizable read confirms that there is no mark
		resp, err := l.part.kv.Range(ctx, &pb.RangeRequest{Key: l.part.leaseKey(id), CountOnly: true, Serializable: local})
		if err != nil {
			return noSuchLease, err
		}
		if resp.Count > 0 {
			l.remember(id)
			return id, nil
		}
	}
	return noSuchLease, nil
}

type leaseService struct {
	pb.UnimplementedLeaseServer
	*Namespace
}

func (s leaseService) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	if r.ID != 0 {
		return nil, status.Error(codes.InvalidArgument,
			"an application cannot choose the ID of a lease, since all applications share one set of IDs: leave it 0")
	}
	if err := s.leases.admit(ctx); err != nil {
		return nil, err
	}
	if err := s.quota.charge(ctx, leaseCost); err != nil {
		return nil, err
	}
	// Finish the grant even if the caller cancels. Otherwise a lease without a mark could remain, perhaps for
	// years, and no quota would count it.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	resp, err := s.lease.LeaseGrant(ctx, r)
	if err != nil {
		return nil, err
	}
	if _, err := s.kv.Put(space.Reserve(ctx), &pb.PutRequest{Key: s.part.leaseKey(resp.ID), Lease: resp.ID}); err != nil {
		s.wg.Go(func() { s.discard(resp.ID) })
		return nil, err
	}
	s.leases.remember(resp.ID)
	return resp, nil
}

// discard revokes a lease whose ID was never returned to the client. It retries until the Namespace is closed.
func (s leaseService) discard(id int64) {
	for {
		ctx, cancel := context.WithTimeout(s.ctx, requestTimeout)
		err := s.part.revoke(ctx, id)
		cancel()
		if err == nil {
			return
		}
		select {
		case <-s.ctx.Done():
			return
		case <-time.After(time.Second):
		}
	}
}

func (s leaseService) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	id, err := s.leases.resolve(ctx, r.ID)
	if err != nil {
		return nil, err
	}
	return s.lease.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: id})
}

// LeaseKeepAlive answers renewals one at a time, as etcd does.
func (s leaseService) LeaseKeepAlive(out pb.Lease_LeaseKeepAliveServer) error {
	ctx, cancel := context.WithCancel(storeContext(out.Context()))
	defer cancel()
	in, err := s.lease.LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	for {
		r, err := out.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		timeout := time.AfterFunc(requestTimeout, cancel)
		resp, err := s.renew(ctx, in, r.ID)
		if !timeout.Stop() {
			return context.DeadlineExceeded
		} else if err != nil {
			return err
		}
		if err := out.Send(resp); err != nil {
			return err
		}
	}
}

func (s leaseService) renew(ctx context.Context, in pb.Lease_LeaseKeepAliveClient, requested int64) (*pb.LeaseKeepAliveResponse, error) {
	id, err := s.leases.resolve(ctx, requested)
	if err != nil {
		return nil, err
	}
	if err := in.Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil && !errors.Is(err, io.EOF) { // after EOF, Recv returns the error
		return nil, err
	}
	resp, err := in.Recv()
	if err != nil {
		return nil, err
	}
	resp.ID = requested
	return resp, nil
}

func (s leaseService) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	id, err := s.leases.resolve(ctx, r.ID)
	if err != nil {
		return nil, err
	}
	resp, err := s.lease.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: id, Keys: r.Keys})
	if err != nil {
		return nil, err
	}
	var keys [][]byte
	for _, key := range resp.Keys {
		if key, ok := bytes.CutPrefix(key, s.keyspace.prefix); ok { // the mark lacks the prefix, so it is left out
			keys = append(keys, key)
		}
	}
	resp.ID, resp.Keys = r.ID, keys
	return resp, nil
}

func (s leaseService) LeaseLeases(ctx context.Context, _ *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	return s.part.leases(ctx)
}

package tenant

import (
	"context"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
)

// GateKey is in restored or imported data from its first start on, until the first majority; see [Gate].
const GateKey = "/quorate/v1/members/unconfirmed"

const (
	gatePollInterval = 50 * time.Millisecond
	renewInterval    = 500 * time.Millisecond // well below the shortest TTL
)

// A Gate blocks all calls of applications while the store has [GateKey].
//
// With etcd, people restore the same snapshot on each host. Here that gives one cluster for each host, and a
// client that knows all their ports would scatter its writes and locks. Only one cluster can have a majority
// of the machines, and only such a cluster deletes the key. The key is in the store, so it also binds the
// nodes that join a cluster which is still too small.
type Gate struct {
	store       grpc.ClientConnInterface
	open        chan struct{}
	closedSince atomic.Pointer[time.Time] // since when the key is known to be there
}

// NewGate returns a gate that blocks calls until Run has opened it.
func NewGate(store grpc.ClientConnInterface) *Gate {
	return &Gate{store: store, open: make(chan struct{})}
}

// Run returns once the gate is open, or ctx is done. clusterState reports whether this node's cluster has a majority of
// the machines, and whether this node leads it. Meanwhile the leader renews the leases of applications, since their
// holders cannot.
func (g *Gate) Run(ctx context.Context, clusterState func() (majority, leads bool)) {
	kv := pb.NewKVClient(g.store)
	var renewed time.Time
	step := func() (open bool) {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		resp, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte(GateKey), Serializable: true})
		if err == nil && resp.Header.Revision <= 1 { // perhaps a new member that has no data yet
			resp, err = kv.Range(ctx, &pb.RangeRequest{Key: []byte(GateKey)})
		}
		if err != nil || resp.Count == 0 {
			return err == nil
		}
		g.closedSince.CompareAndSwap(nil, new(time.Now()))
		switch majority, leads := clusterState(); {
		case majority:
			_, err := kv.DeleteRange(space.Reserve(ctx), &pb.DeleteRangeRequest{Key: []byte(GateKey)})
			return err == nil
		case leads && time.Since(renewed) >= renewInterval:
			renewed = time.Now()
			_ = g.renewLeases(ctx) // the next step retries
		}
		return false
	}
	for !step() {
		if !wait.Sleep(ctx, gatePollInterval) {
			return
		}
	}
	g.closedSince.Store(nil)
	close(g.open)
}

// renewLeases renews the leases of all applications once.
func (g *Gate) renewLeases(ctx context.Context) error {
	names, err := Names(ctx, g.store)
	if err != nil {
		return err
	}
	in, err := pb.NewLeaseClient(g.store).LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	for _, name := range names {
		all, err := PartOf(g.store, name).leases(ctx)
		if err != nil {
			return err
		}
		for _, l := range all.Leases {
			if err := in.Send(&pb.LeaseKeepAliveRequest{ID: l.ID}); err != nil {
				return err
			}
			if _, err := in.Recv(); err != nil {
				return err
			}
		}
	}
	return nil
}

// Shut reports whether the gate is known to be shut, and for how long it has been. A nil Gate is open.
func (g *Gate) Shut() (shut bool, lasts time.Duration) {
	if g == nil {
		return false, 0
	}
	if since := g.closedSince.Load(); since != nil {
		return true, time.Since(*since)
	}
	return false, 0
}

// Opened returns a channel that is closed when the gate opens. For a nil Gate it returns nil.
func (g *Gate) Opened() <-chan struct{} {
	if g == nil {
		return nil
	}
	return g.open
}

var errGateClosed = status.Error(codes.Unavailable,
	"the data was imported or restored, and a majority of the machines has not joined it yet: see peer status")

// awaitOpen waits until the gate is open, for requestTimeout at most.
func (g *Gate) awaitOpen(ctx context.Context) error {
	if g == nil || wait.Closed(g.open) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	select {
	case <-g.open:
		return nil
	case <-ctx.Done():
	}
	if shut, _ := g.Shut(); shut {
		return errGateClosed
	}
	return ctx.Err()
}

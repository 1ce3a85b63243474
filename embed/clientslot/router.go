package clientslot

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/internal/sharedetcd"
	"github.com/quorate/quorate/internal/wait"
)

// ErrNoMember means that a call's context was done before the slot had a target.
var ErrNoMember = errors.New("embed: no member yet")

// A Slot routes the etcd calls of this process. It has a client from the start, even while the node still looks for its
// cluster. Calls wait for a member until their context ends. The member may be replaced, for example when a new cluster
// is abandoned before its first quorum.
//
// mu guards the fields below it.
type Slot struct {
	watcher    *routerWatcher
	lease      clientv3.Lease
	ctx        context.Context
	cancel     context.CancelCauseFunc
	seen       revisions
	epoch      epoch // of watches
	leaseEpoch epoch // of keep-alives
	dismissal  atomic.Pointer[dismissal]
	resume     context.Context // see ResumeWatchesUntil
	socket     socketWatches
	pending    pendingWatches

	internal *clientv3.Client // see InternalClient

	mu            sync.Mutex
	client        *clientv3.Client
	target        atomic.Pointer[target] // calls read it without mu
	hasTarget     chan struct{}          // closed while the router has a target
	confirmed     time.Time              // the last quorum confirmation of an earlier target
	quorumChanged wait.Notifier

	endpoint string        // see SetEndpoint
	localSet wait.Notifier // broadcasts at each Put
}

// A target serves the calls of a router: the member of this process, or an [Uplink].
type target struct {
	calls    *inprocess.Calls
	isRemote bool // the target is an Uplink, whose watches resume on the next target

	remote *Uplink          // if isRemote
	quorum *majority.Record // if not isRemote
	member LocalMember      // if not isRemote

	localSet <-chan struct{} // if isRemote: closed when this process's member becomes the target
}

// New returns a router without a target. The caller closes it.
func New() *Slot {
	s := &Slot{hasTarget: make(chan struct{}), resume: wait.CanceledContext()}
	s.socket.streams = map[*trackedStream]struct{}{}
	s.dismissal.Store(newDismissal())
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	s.watcher = &routerWatcher{watchGroup: &watchGroup{router: s, closing: make(chan struct{})}}
	s.internal = s.newClient()
	s.lease = s.newLease(&routerLease{s}, s.internal)
	s.internal.Lease = sharedLease{s.lease}
	s.client = s.newClient()
	return s
}

func (s *Slot) newClient() *clientv3.Client {
	c := inprocess.NewForwardingClient(sharedetcd.NewContext(majority.WithSource(s.ctx, s), nil), zap.NewNop(), routerConn{s})
	c.KV = earlyRejectKV{clientv3.NewKVFromKVClient(&routerKV{s}, c), s}
	c.Lease = sharedLease{s.lease}
	c.Watcher = &sharedWatcher{Watcher: s.watcher, ctx: s.ctx}
	setAdminServices(c, routerConn{s})
	return c
}

func setAdminServices(c *clientv3.Client, conn grpc.ClientConnInterface) {
	c.Cluster = clientv3.NewClusterFromClusterClient(pb.NewClusterClient(conn), c)
	c.Maintenance = clientv3.NewMaintenanceFromMaintenanceClient(pb.NewMaintenanceClient(conn), c)
	c.Auth = clientv3.NewAuthFromAuthClient(inprocess.NoAuth{AuthClient: pb.NewAuthClient(conn)}, c)
}

// Share returns a client that uses the services of base, and whose Close leaves them running, like [Slot.Client]. cfg
// is the configuration of base.
func Share(base *clientv3.Client, cfg clientv3.Config) (*clientv3.Client, error) {
	cfg.Context = sharedetcd.NewContext(base.Ctx(), base.Close)
	cfg.DialTimeout = 0 // its own connection stays idle, unless somebody uses ActiveConnection
	c, err := clientv3.New(cfg)
	if err != nil {
		return nil, err
	}
	c.KV = base.KV
	c.Lease = sharedLease{base.Lease}
	c.Watcher = &sharedWatcher{Watcher: base.Watcher, ctx: base.Ctx()}
	c.Cluster = base.Cluster
	c.Maintenance = base.Maintenance
	c.Auth = base.Auth
	return c, nil
}

// sharedLease and sharedWatcher ignore Close. Users often close a client out of habit, which must not cancel the leases
// and watches of its other users.
type sharedLease struct{ clientv3.Lease }

func (sharedLease) Close() error { return nil }

type sharedWatcher struct {
	clientv3.Watcher
	ctx context.Context // is cancelled when the embedded watcher is closed

	mu              sync.Mutex
	namespaceClosed wait.Notifier
}

// Client returns the router's client, which works until [Slot.Close]. If a user has closed that client, Client returns
// a new one: some helpers of clientv3 refuse a closed client.
func (s *Slot) Client() *clientv3.Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.client.Ctx().Err() != nil && s.ctx.Err() == nil {
		s.client = s.newClient()
		s.updateEndpoints()
	}
	return s.client
}

// InternalClient is like [Slot.Client], but is never handed to the program, which might set a key prefix on it.
func (s *Slot) InternalClient() *clientv3.Client { return s.internal }

// SetEndpoint sets what the clients report as their endpoint. The default is the endpoint of the router's target.
func (s *Slot) SetEndpoint(endpoint string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.endpoint = endpoint
	s.updateEndpoints()
}

func (s *Slot) updateEndpoints() {
	endpoint := s.endpoint
	if endpoint == "" && s.currentTarget() != nil {
		endpoint = s.currentTarget().calls.Endpoint
	}
	if endpoint != "" {
		s.client.SetEndpoints(endpoint)
		s.internal.SetEndpoints(endpoint)
	}
}

// A LocalMember is the member of this process: an *embed.Member.
type LocalMember interface{ Calls() *inprocess.Calls }

// Put makes m the router's target. Waiting calls then proceed.
func (s *Slot) Put(m LocalMember) {
	t := &target{calls: m.Calls(), member: m, quorum: new(majority.Record)}
	if p, ok := m.(interface{ Proof() *majority.Record }); ok {
		t.quorum = p.Proof()
	}
	t.quorum.OnChange(s.onQuorumChange)
	s.setTarget(t)
}

func (s *Slot) setTarget(t *target) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.currentTarget() == nil {
		close(s.hasTarget)
	}
	s.confirmed = s.quorumStateLocked().Proven
	if t.isRemote {
		t.localSet = s.localSet.Changed()
	}
	s.target.Store(t)
	if !t.isRemote {
		s.localSet.Broadcast()
	}
	s.quorumChanged.Broadcast()
	s.updateEndpoints()
}

// Clear removes the target: calls wait again. Calls in flight end when the member that serves them ends.
func (s *Slot) Clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.currentTarget() != nil {
		s.confirmed = s.quorumStateLocked().Proven
		s.target.Store(nil)
		s.hasTarget = make(chan struct{})
		s.quorumChanged.Broadcast()
	}
}

// Close ends the client; calls that wait return ErrStopped. The member, if there is one, must have stopped.
func (s *Slot) Close() {
	s.cancel(failure.ErrStopped)
	s.watcher.Close()
	s.lease.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.client.Close()
	s.internal.Close()
}

// currentTarget returns the router's target, or nil.
func (s *Slot) currentTarget() *target { return s.target.Load() }

// awaitTarget returns the router's target as soon as there is one.
func (s *Slot) awaitTarget(ctx context.Context) (*target, error) {
	if t := s.currentTarget(); t != nil {
		return t, nil
	}
	for {
		s.mu.Lock()
		t, hasTarget := s.currentTarget(), s.hasTarget
		s.mu.Unlock()
		if t != nil {
			return t, nil
		}
		select {
		case <-hasTarget:
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for a member: %w: %w", ErrNoMember, wait.Cause(ctx))
		case <-s.ctx.Done():
			return nil, failure.ErrStopped
		}
	}
}

// withTarget makes one call on the router's target.
func withTarget[T any](ctx context.Context, s *Slot, f func(t *target) (T, error)) (T, error) {
	t, err := s.awaitTarget(ctx)
	if err != nil {
		var zero T
		return zero, err
	}
	return f(t)
}

// Remote reports whether the router's target is an [Uplink].
func (s *Slot) Remote() bool {
	t := s.currentTarget()
	return t != nil && t.isRemote
}

// Dismiss moves the open watches and reads of m to the router's target. Call it when an [Uplink] has replaced m as the
// target.
func (s *Slot) Dismiss(m LocalMember) {
	s.dismissal.Swap(newDismissal()).cancel()
	if w, ok := m.Calls().Watcher.(movableWatcher); ok {
		w.Move()
	}
}

// Dismissed returns a channel that the next Dismiss closes, for the streams on the member's socket.
func (s *Slot) Dismissed() <-chan struct{} { return s.dismissal.Load().ctx.Done() }

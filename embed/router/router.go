package router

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

// A Router routes the etcd calls of this process. It has a client from the start, even while the node still looks for
// its cluster. Calls wait for a member until their context ends. The member may be replaced, for example when a new
// cluster is abandoned before its first quorum.
//
// mu guards the fields below it.
type Router struct {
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

// A target serves the calls of a router: the member of this process, or a [Remote].
type target struct {
	calls    *inprocess.Calls
	isRemote bool // the target is a Remote, whose watches resume on the next target

	remote *Remote          // if isRemote
	quorum *majority.Record // if not isRemote
	member LocalMember      // if not isRemote

	localSet <-chan struct{} // if isRemote: closed when this process's member becomes the target
}

// New returns a router without a target. The caller closes it.
func New() *Router {
	rt := &Router{hasTarget: make(chan struct{}), resume: wait.CanceledContext()}
	rt.socket.streams = map[*trackedStream]struct{}{}
	rt.dismissal.Store(newDismissal())
	rt.ctx, rt.cancel = context.WithCancelCause(context.Background())
	rt.watcher = &routerWatcher{watchGroup: &watchGroup{router: rt, closing: make(chan struct{})}}
	rt.internal = rt.newClient()
	rt.lease = rt.newLease(&routerLease{rt}, rt.internal)
	rt.internal.Lease = sharedLease{rt.lease}
	rt.client = rt.newClient()
	return rt
}

func (rt *Router) newClient() *clientv3.Client {
	c := inprocess.NewForwardingClient(sharedetcd.NewContext(majority.WithSource(rt.ctx, rt), nil), zap.NewNop(), routerConn{rt})
	c.KV = earlyRejectKV{clientv3.NewKVFromKVClient(&routerKV{rt}, c), rt}
	c.Lease = sharedLease{rt.lease}
	c.Watcher = &sharedWatcher{Watcher: rt.watcher, ctx: rt.ctx}
	setAdminServices(c, routerConn{rt})
	return c
}

func setAdminServices(c *clientv3.Client, conn grpc.ClientConnInterface) {
	c.Cluster = clientv3.NewClusterFromClusterClient(pb.NewClusterClient(conn), c)
	c.Maintenance = clientv3.NewMaintenanceFromMaintenanceClient(pb.NewMaintenanceClient(conn), c)
	c.Auth = clientv3.NewAuthFromAuthClient(inprocess.NoAuth{AuthClient: pb.NewAuthClient(conn)}, c)
}

// Share returns a client that uses the services of base, and whose Close leaves them running, like [Router.Client]. cfg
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

// Client returns the router's client, which works until [Router.Close]. If a user has closed that client, Client
// returns a new one: some helpers of clientv3 refuse a closed client.
func (rt *Router) Client() *clientv3.Client {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	if rt.client.Ctx().Err() != nil && rt.ctx.Err() == nil {
		rt.client = rt.newClient()
		rt.updateEndpoints()
	}
	return rt.client
}

// InternalClient is like [Router.Client], but is never handed to the program, which might set a key prefix on it.
func (rt *Router) InternalClient() *clientv3.Client { return rt.internal }

// SetEndpoint sets what the clients report as their endpoint. The default is the endpoint of the router's target.
func (rt *Router) SetEndpoint(endpoint string) {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	rt.endpoint = endpoint
	rt.updateEndpoints()
}

func (rt *Router) updateEndpoints() {
	endpoint := rt.endpoint
	if endpoint == "" && rt.currentTarget() != nil {
		endpoint = rt.currentTarget().calls.Endpoint
	}
	if endpoint != "" {
		rt.client.SetEndpoints(endpoint)
		rt.internal.SetEndpoints(endpoint)
	}
}

// A LocalMember is the member of this process: an *embed.Member.
type LocalMember interface {
	Calls() *inprocess.Calls
	// CheckResponsive waits for a local read, and returns when ctx is done even if the database hangs.
	CheckResponsive(ctx context.Context) error
}

// Put makes m the router's target. Waiting calls then proceed.
func (rt *Router) Put(m LocalMember) {
	t := &target{calls: m.Calls(), member: m, quorum: new(majority.Record)}
	if p, ok := m.(interface{ Proof() *majority.Record }); ok {
		t.quorum = p.Proof()
	}
	t.quorum.OnChange(rt.onQuorumChange)
	rt.setTarget(t)
}

func (rt *Router) setTarget(t *target) {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	if rt.currentTarget() == nil {
		close(rt.hasTarget)
	}
	rt.confirmed = rt.quorumStateLocked().Proven
	if t.isRemote {
		t.localSet = rt.localSet.Changed()
	}
	rt.target.Store(t)
	if !t.isRemote {
		rt.localSet.Broadcast()
	}
	rt.quorumChanged.Broadcast()
	rt.updateEndpoints()
}

// Clear removes the target: calls wait again. Calls in flight end when the member that serves them ends.
func (rt *Router) Clear() {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	if rt.currentTarget() != nil {
		rt.confirmed = rt.quorumStateLocked().Proven
		rt.target.Store(nil)
		rt.hasTarget = make(chan struct{})
		rt.quorumChanged.Broadcast()
	}
}

// Close ends the client; calls that wait return ErrStopped. The member, if there is one, must have stopped.
func (rt *Router) Close() {
	rt.cancel(failure.ErrStopped)
	rt.watcher.Close()
	rt.lease.Close()
	rt.mu.Lock()
	defer rt.mu.Unlock()
	rt.client.Close()
	rt.internal.Close()
}

// currentTarget returns the router's target, or nil.
func (rt *Router) currentTarget() *target { return rt.target.Load() }

// awaitTarget returns the router's target as soon as there is one.
func (rt *Router) awaitTarget(ctx context.Context) (*target, error) {
	if t := rt.currentTarget(); t != nil {
		return t, nil
	}
	for {
		rt.mu.Lock()
		t, hasTarget := rt.currentTarget(), rt.hasTarget
		rt.mu.Unlock()
		if t != nil {
			return t, nil
		}
		select {
		case <-hasTarget:
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for a member: %w: %w", ErrNoMember, wait.Cause(ctx))
		case <-rt.ctx.Done():
			return nil, failure.ErrStopped
		}
	}
}

// withTarget makes one call on the router's target.
func withTarget[T any](ctx context.Context, rt *Router, f func(t *target) (T, error)) (T, error) {
	t, err := rt.awaitTarget(ctx)
	if err != nil {
		var zero T
		return zero, err
	}
	return f(t)
}

// Remote reports whether the router's target is a [Remote].
func (rt *Router) Remote() bool {
	t := rt.currentTarget()
	return t != nil && t.isRemote
}

// Dismiss moves the open watches and reads of m to the router's target. Call it when a [Remote] has replaced m as the
// target.
func (rt *Router) Dismiss(m LocalMember) {
	rt.dismissal.Swap(newDismissal()).cancel()
	if w, ok := m.Calls().Watcher.(movableWatcher); ok {
		w.Move()
	}
}

// Dismissed returns a channel that the next Dismiss closes, for the streams on the member's socket.
func (rt *Router) Dismissed() <-chan struct{} { return rt.dismissal.Load().ctx.Done() }

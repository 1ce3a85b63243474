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

// ErrNoMember means that the context of a call ended while the call waited for a
// member to take the slot.
var ErrNoMember = errors.New("embed: no member yet")

// A Slot routes the etcd calls of this process. It has a client from the start, even while the node still looks for its
// cluster. Calls wait for a member until their context ends. The member may be replaced, for example when a new cluster
// is abandoned before its first quorum.
//
// mu guards the fields below it.
type Slot struct {
	watcher *routerWatcher
	lease   clientv3.Lease
	life    context.Context
	end     context.CancelCauseFunc
	seen    revisions
	era     era
	stay    atomic.Pointer[stay]
	resume  context.Context // see ResumeWatchesUntil
	socket  socketWatches

	internal *clientv3.Client // see InternalClient

	mu        sync.Mutex
	client    *clientv3.Client
	served    atomic.Pointer[target] // calls read it without mu
	taken     chan struct{}          // closed while the router has a target
	confirmed time.Time              // the last quorum confirmation of an earlier target
	news      wait.Notifier          // of changes in the quorum's state

	endpoint string        // see SetEndpoint
	returned wait.Notifier // of each Put
}

// A target serves the calls of a router: the member of this process, or an [Uplink].
type target struct {
	calls    *inprocess.Calls
	isRemote bool // the target is an Uplink, whose watches resume on the next target

	remote *Uplink          // if isRemote
	quorum *majority.Record // if not isRemote
	member LocalMember      // if not isRemote

	returned <-chan struct{} // if isRemote: closed when this process's member becomes the target
}

// New returns a router without a target. The caller closes it.
func New() *Slot {
	s := &Slot{taken: make(chan struct{}), resume: wait.CanceledContext()}
	s.socket.streams = map[*trackedStream]struct{}{}
	s.stay.Store(newStay())
	s.life, s.end = context.WithCancelCause(context.Background())
	s.watcher = &routerWatcher{router: s, closing: make(chan struct{})}
	s.internal = s.newClient()
	s.lease = s.newLease(&routerLease{s}, s.internal)
	s.internal.Lease = kept{s.lease}
	s.client = s.newClient()
	return s
}

func (s *Slot) newClient() *clientv3.Client {
	c := inprocess.Connected(sharedetcd.NewContext(majority.WithSource(s.life, s), nil), zap.NewNop(), routerConn{s})
	c.KV = refusingKV{clientv3.NewKVFromKVClient(&routerKV{s}, c), s}
	c.Lease = kept{s.lease}
	c.Watcher = &keptWatcher{Watcher: s.watcher, ctx: s.life}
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
	c.Lease = kept{base.Lease}
	c.Watcher = &keptWatcher{Watcher: base.Watcher, ctx: base.Ctx()}
	c.Cluster = base.Cluster
	c.Maintenance = base.Maintenance
	c.Auth = base.Auth
	return c, nil
}

// kept and keptWatcher are shared by all users of the router's client. Users often close a client out of habit; that
// must not end the leases and watches of other users.
type kept struct{ clientv3.Lease }

func (kept) Close() error { return nil }

type keptWatcher struct {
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
	if s.client.Ctx().Err() != nil && s.life.Err() == nil {
		s.client = s.newClient()
		s.tell()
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
	s.tell()
}

// tell sets the clients' endpoint.
func (s *Slot) tell() {
	endpoint := s.endpoint
	if endpoint == "" && s.now() != nil {
		endpoint = s.now().calls.Endpoint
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
	o := &target{calls: m.Calls(), member: m, quorum: new(majority.Record)}
	if p, ok := m.(interface{ Proof() *majority.Record }); ok {
		o.quorum = p.Proof()
	}
	o.quorum.OnChange(s.factChanged)
	s.put(o)
}

func (s *Slot) put(o *target) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.now() == nil {
		close(s.taken)
	}
	s.confirmed = s.factLocked().Proven
	if o.isRemote {
		o.returned = s.returned.Changed()
	}
	s.served.Store(o)
	if !o.isRemote {
		s.returned.Broadcast()
	}
	s.news.Broadcast()
	s.tell()
}

// Clear removes the target: calls wait again. Calls in flight end when the member that serves them ends.
func (s *Slot) Clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.now() != nil {
		s.confirmed = s.factLocked().Proven
		s.served.Store(nil)
		s.taken = make(chan struct{})
		s.news.Broadcast()
	}
}

// Close ends the client; calls that wait return ErrStopped. The member, if there
// is one, must have stopped.
func (s *Slot) Close() {
	s.end(failure.ErrStopped)
	s.watcher.Close()
	s.lease.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.client.Close()
	s.internal.Close()
}

// now returns the router's target, or nil.
func (s *Slot) now() *target { return s.served.Load() }

// wait returns the router's target as soon as there is one.
func (s *Slot) wait(ctx context.Context) (*target, error) {
	if m := s.now(); m != nil {
		return m, nil
	}
	for {
		s.mu.Lock()
		m, taken := s.now(), s.taken
		s.mu.Unlock()
		if m != nil {
			return m, nil
		}
		select {
		case <-taken:
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for a member: %w: %w", ErrNoMember, wait.Cause(ctx))
		case <-s.life.Done():
			return nil, failure.ErrStopped
		}
	}
}

// on makes one call on the router's target.
func on[T any](ctx context.Context, s *Slot, f func(m *target) (T, error)) (T, error) {
	m, err := s.wait(ctx)
	if err != nil {
		var zero T
		return zero, err
	}
	return f(m)
}

// Remote reports whether the router's target is an [Uplink].
func (s *Slot) Remote() bool {
	o := s.now()
	return o != nil && o.isRemote
}

// Dismiss makes the watches and reads that are open on the member m go on at the router's target. Call it when an
// [Uplink] has become the target because m does not hear of new writes in time.
func (s *Slot) Dismiss(m LocalMember) {
	s.stay.Swap(newStay()).end()
	if w, ok := m.Calls().Watcher.(mover); ok {
		w.Move()
	}
}

// Dismissed returns a channel that the next Dismiss closes, for the streams on the member's socket.
func (s *Slot) Dismissed() <-chan struct{} { return s.stay.Load().ctx.Done() }

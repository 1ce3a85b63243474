package embed

import (
	"context"
	"errors"
	"fmt"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// ErrNoMember is wrapped by calls on a seat's client whose context ended before
// a member took the seat.
var ErrNoMember = errors.New("embed: no member yet")

// A Seat is where the member of this process will be: it has a client from the
// start, while it is still being found out which cluster the member is in. Calls
// wait for a member under their own context; the member may be exchanged, which
// happens when a formation is given up before it had a quorum.
//
// mu owns the fields below it.
type Seat struct {
	watcher *seatWatcher
	lease   clientv3.Lease
	life    context.Context
	end     context.CancelCauseFunc

	mu     sync.Mutex
	client *clientv3.Client
	served *occupant
	taken  chan struct{} // closed while somebody serves

	namespaceClosed chan struct{} // closed when somebody next closes a namespace's watcher
}

// An occupant serves the calls of a seat: the member of this process, or an [Uplink].
type occupant struct {
	calls *remotes
	far   bool // an Uplink: its watches go on with the next occupant
}

// NewSeat returns an empty seat. The caller closes it.
func NewSeat() *Seat {
	s := &Seat{taken: make(chan struct{}), namespaceClosed: make(chan struct{})}
	s.life, s.end = context.WithCancelCause(context.Background())
	s.watcher = &seatWatcher{seat: s, closing: make(chan struct{})}
	s.client = s.newClient()
	s.lease = clientv3.NewLeaseFromLeaseClient(&seatLease{s}, s.client, firstKeepAlive)
	s.client.Lease = kept{s.lease}
	return s
}

func (s *Seat) newClient() *clientv3.Client {
	c := connected(s.life, zap.NewNop(), seatConn{s})
	c.KV = clientv3.NewKVFromKVClient(&seatKV{s}, c)
	c.Lease = kept{s.lease}
	c.Watcher = keptWatcher{s.watcher, s}
	c.Cluster = clientv3.NewClusterFromClusterClient(pb.NewClusterClient(seatConn{s}), c)
	c.Maintenance = clientv3.NewMaintenanceFromMaintenanceClient(pb.NewMaintenanceClient(seatConn{s}), c)
	c.Auth = clientv3.NewAuthFromAuthClient(noAuth{pb.NewAuthClient(seatConn{s})}, c)
	return c
}

// kept and keptWatcher are what all users of the seat's client share: who closes the
// client, as is the habit with those on a connection, ends nothing of the others'.
type kept struct{ clientv3.Lease }

func (kept) Close() error { return nil }

type keptWatcher struct {
	clientv3.Watcher
	seat *Seat
}

// Client is the seat's client, which Close ends. If somebody has closed it, the next call
// returns another: some helpers of clientv3 refuse a closed one.
func (s *Seat) Client() *clientv3.Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.client.Ctx().Err() != nil && s.life.Err() == nil {
		s.client = s.newClient()
		s.tell()
	}
	return s.client
}

// tell has the client name the member's socket.
func (s *Seat) tell() {
	if s.served != nil {
		s.client.SetEndpoints(s.served.calls.endpoint)
	}
}

// A LocalMember is the member of this process: an *embed.Member.
type LocalMember interface{ Calls() *remotes }

// Put lets m take the seat. Calls that wait go on.
func (s *Seat) Put(m LocalMember) { s.put(&occupant{calls: m.Calls()}) }

func (s *Seat) put(o *occupant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.served == nil {
		close(s.taken)
	}
	s.served = o
	s.tell()
}

// Clear empties the seat: calls wait again. Calls in flight end with their
// member.
func (s *Seat) Clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.served != nil {
		s.served, s.taken = nil, make(chan struct{})
	}
}

// Close ends the client; calls that wait return ErrStopped. The member, if there
// is one, must have stopped.
func (s *Seat) Close() {
	s.end(ErrStopped)
	s.watcher.Close()
	s.lease.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.client.Close()
}

// now returns who is in the seat, nil if nobody is.
func (s *Seat) now() *occupant {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.served
}

// wait returns who is in the seat as soon as somebody is.
func (s *Seat) wait(ctx context.Context) (*occupant, error) {
	for {
		s.mu.Lock()
		m, taken := s.served, s.taken
		s.mu.Unlock()
		if m != nil {
			return m, nil
		}
		select {
		case <-taken:
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for a member: %w: %w", ErrNoMember, context.Cause(ctx))
		case <-s.life.Done():
			return nil, ErrStopped
		}
	}
}

// on makes one call on whatever is in the seat.
func on[T any](ctx context.Context, s *Seat, f func(m *occupant) (T, error)) (T, error) {
	m, err := s.wait(ctx)
	if err != nil {
		var zero T
		return zero, err
	}
	return f(m)
}

// Remote reports whether an [Uplink] is in the seat.
func (s *Seat) Remote() bool {
	o := s.now()
	return o != nil && o.far
}

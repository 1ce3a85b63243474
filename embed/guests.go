package embed

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed/clientslot"
)

// guests are the nodes without a member that this member serves, on connections which the caller
// has accepted. They have their own gRPC server. The socket's server is etcd's, and etcd may
// have a second one with certificates that guests lack.
type guests struct {
	mu    sync.Mutex
	conns chan net.Conn // nil until the first
	count atomic.Int64
	most  atomic.Int64 // see guestPlaces
	steps steps
}

// guestsMost is how many connections of guests a member takes. A refused guest tries the next member.
const guestsMost = 2048

// guestPlaces is guestsMost, or less in a process with a low limit of open files. Half of the
// files stay free: a member that cannot open its next log file dies.
func guestPlaces(files uint64) int64 { return int64(min(files/2, guestsMost)) }

// ServeGuest serves etcd's protocol on one connection of another node until that ends. The caller
// closes c.
//
// A member that has had no quorum yet, or finds no leader within half an election time-out, returns
// without sending anything. Otherwise it calls greet first, with full set if it has too many
// guests. It returns at once if it is full or if greet fails.
func (m *Member) ServeGuest(c net.Conn, greet func(full bool) error) {
	if m.life.Err() != nil || !m.hadQuorum() || !m.knowsLeader(m.cfg.Election/2) {
		return
	}
	if !m.guests.enter() {
		greet(true)
		return
	}
	defer m.guests.count.Add(-1)
	if greet(false) != nil {
		return
	}
	h := &handed{Conn: c, closed: make(chan struct{})}
	select {
	case m.guests.listener(m) <- h:
		<-h.closed
	case <-m.life.Done():
	}
}

// knowsLeader waits that long for a leader. The guests of a dead leader come during the election:
// if they were refused, each would pay for another handshake.
func (m *Member) knowsLeader(patience time.Duration) bool {
	t := time.NewTimer(patience)
	defer t.Stop()
	for {
		changed := m.srv.LeaderChangedNotify()
		if m.srv.Leader() != 0 {
			return true
		}
		select {
		case <-changed:
		case <-t.C:
			return false
		case <-m.life.Done():
			return false
		}
	}
}

// enter takes a place for one connection, and reports whether there was one.
func (g *guests) enter() bool {
	if g.count.Add(1) <= g.most.Load() {
		return true
	}
	g.count.Add(-1)
	return false
}

// listener is where the server for guests takes connections. The first call starts it.
func (g *guests) listener(m *Member) chan<- net.Conn {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.conns == nil {
		g.conns = make(chan net.Conn)
		s := v3rpc.Server(m.srv, nil, nil, append(m.chained(), grpc.UnaryInterceptor(m.fromGuest), grpc.StreamInterceptor(m.guestStream),
			grpc.StaticStreamWindowSize(clientslot.Window), grpc.StaticConnWindowSize(clientslot.Window))...)
		v3lockpb.RegisterLockServer(s, m.calls.Locks)
		v3electionpb.RegisterElectionServer(s, m.calls.Elections)
		g.steps.began = time.Now().Add(-time.Minute) // so stood is true until the first step
		g.steps.most = min(stoodFor, m.cfg.Election/3)
		m.tasks.Go(func() { s.Serve(&handedListener{g.conns, m.life}) })
		m.tasks.Go(func() {
			<-m.life.Done()
			s.Stop()
		})
		m.tasks.Go(func() { g.steps.walk(m.life) })
	}
	return g.conns
}

// fromGuest refuses a write where this member does not lead.
func (m *Member) fromGuest(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if writes(req) {
		// After a pause, a process believes for a moment that it still leads. raft would forward
		// its writes, and they would land after newer writes of other nodes. Only a majority can
		// confirm the leader.
		if m.guests.steps.stood() && m.srv.LinearizableReadNotify(ctx) != nil || m.srv.Leader() != m.srv.MemberID() {
			return nil, clientslot.ErrNotLeading
		}
	}
	return m.learnerUnary(ctx, req, info, next)
}

// guestStream refuses renewals of leases where this member does not lead. It would have to ask the
// leader for each by HTTP, and the guest would never learn that it is in the wrong place.
func (m *Member) guestStream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if info.FullMethod == pb.Lease_LeaseKeepAlive_FullMethodName {
		ss = whileLeading{ss, m}
	}
	return m.learnerStream(srv, ss, info, next)
}

// whileLeading is a stream that ends at the first request which comes while another member leads.
type whileLeading struct {
	grpc.ServerStream
	m *Member
}

func (s whileLeading) RecvMsg(req any) error {
	if err := s.ServerStream.RecvMsg(req); err != nil {
		return err
	}
	if s.m.srv.Leader() != s.m.srv.MemberID() {
		return clientslot.ErrNotLeading
	}
	return nil
}

// handedListener takes connections that were accepted elsewhere.
type handedListener struct {
	conns chan net.Conn
	life  context.Context
}

func (l *handedListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.life.Done():
		return nil, net.ErrClosed
	}
}

func (l *handedListener) Close() error   { return nil }
func (l *handedListener) Addr() net.Addr { return &net.TCPAddr{} }

// handed is a connection that signals when it is closed.
type handed struct {
	net.Conn
	once   sync.Once
	closed chan struct{}
}

func (c *handed) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// steps notices that this process stood still: it was paused, or had no processor.
type steps struct {
	began       time.Time     // set before anything else is called, like most
	most        time.Duration // a longer pause is noticed; a shorter one is too short for an election
	last, doubt atomic.Int64  // nanoseconds since began
}

const (
	stoodFor = 300 * time.Millisecond
	stepsIn  = 6 // steps for each period of most
	doubtFor = time.Second
)

// stood reports whether the process stood still a moment ago, or does not know.
func (s *steps) stood() bool {
	now := int64(time.Since(s.began))
	return now-s.last.Load() > int64(s.most) || now < s.doubt.Load()
}

func (s *steps) walk(life context.Context) {
	t := time.NewTicker(max(s.most/stepsIn, time.Millisecond))
	defer t.Stop()
	for life.Err() == nil {
		now := int64(time.Since(s.began))
		if now-s.last.Load() > int64(s.most) {
			s.doubt.Store(now + int64(doubtFor)) // before the next line, so that a call sees one of the two
		}
		s.last.Store(now)
		select {
		case <-t.C:
		case <-life.Done():
		}
	}
}

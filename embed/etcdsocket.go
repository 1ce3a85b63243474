package embed

import (
	"context"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/soheilhy/cmux"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	etcdruntime "go.etcd.io/etcd/pkg/v3/runtime"
	"go.etcd.io/etcd/server/v3/etcdserver/api/etcdhttp"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/listen"
)

// etcdSocket is the unix socket on which this package serves etcd's API. etcd itself would open the
// socket only after the first quorum. etcd would also not notice if the socket file is deleted, as when
// /run is cleaned.
type etcdSocket struct {
	mu       sync.Mutex
	listener *listen.Socket // nil if there is none
	server   *grpc.Server   // nil until the member runs
	closed   bool

	connCtx    context.Context // cancelling it closes all connections; set together with server
	closeConns context.CancelFunc
}

// open listens at the member's socket. Clients that connect wait until serveSocket has run.
func (s *etcdSocket) open(c Config) error {
	l, err := listen.Unix(c.Socket)
	if err != nil {
		return socketError(c.Socket, err)
	}
	if err := os.Chmod(c.Socket, c.SocketMode); err != nil {
		l.Close()
		return socketError(c.Socket, err)
	}
	s.closeListener()
	s.listener = listen.NewSocket(l)
	return nil
}

// closeListener leaves the socket file alone if another process has replaced it.
func (s *etcdSocket) closeListener() {
	if s.listener != nil {
		s.listener.Close()
	}
}

// close closes the socket permanently: KeepSocket does not create it again.
func (s *etcdSocket) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.closeListener()
}

// stopServer closes the socket's connections. By then etcd has stopped, and all calls have returned.
func (s *etcdSocket) stopServer() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.server != nil {
		defer s.closeConns()                                      // gRPC does not know the connections that have sent nothing
		t := time.AfterFunc(inprocess.DeadMemberTimeout, func() { // a client sends nothing, or never reads its response
			s.closeConns()
			s.server.Stop()
		})
		defer t.Stop()
		s.server.GracefulStop()
	}
}

// KeepSocket creates Config.Socket again if its file is gone, and reports whether it
// did. It returns ErrSocket if it cannot create the socket, for example because the
// directory is gone too or another process uses the path. A program with a Socket
// should call it periodically.
func (m *Member) KeepSocket() (again bool, err error) {
	s := &m.socket
	s.mu.Lock()
	defer s.mu.Unlock()
	serving := !s.closed && s.listener != nil && m.ctx.Err() == nil
	if !serving || s.listener.Linked() {
		return false, nil
	}
	unlock, err := prepareSocket(m.cfg.Socket)
	if err != nil {
		return false, err
	}
	defer unlock() // from then on, the listening socket shows that the path is in use
	if err := s.open(m.cfg); err != nil {
		return false, err
	}
	m.serveListener(s.listener)
	return true, nil
}

// serveSocket starts serving on the socket, even without a quorum; see awaitQuorum.
func (m *Member) serveSocket() {
	m.socket.mu.Lock()
	defer m.socket.mu.Unlock()
	if m.socket.listener == nil || m.socket.closed {
		return
	}
	g := v3rpc.Server(m.srv, nil, nil, m.socketOptions...)
	v3electionpb.RegisterElectionServer(g, m.calls.Elections)
	v3lockpb.RegisterLockServer(g, m.calls.Locks)
	m.register(g)
	m.socket.server = g
	m.socket.connCtx, m.socket.closeConns = context.WithCancel(context.Background())
	m.serveListener(m.socket.listener)
}

// serveListener serves l as etcd serves its own socket: gRPC, and health, version and metrics by HTTP.
func (m *Member) serveListener(l net.Listener) {
	in := net.Listener(listen.Retrying{Listener: l, Log: m.log, Warning: "etcd's socket is temporarily not accepting connections"})
	if files, err := etcdruntime.FDLimit(); err == nil && files > reservedFiles {
		in = transport.LimitListener(in, int(files-reservedFiles))
	}
	mux := http.NewServeMux()
	etcdhttp.HandleVersion(mux, m.srv)
	etcdhttp.HandleMetrics(mux)
	etcdhttp.HandleHealth(m.etcd.GetLogger(), mux, m.srv)
	httpServer := &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
	split := cmux.New(listen.WithContext(m.socket.connCtx, in))
	http1, http2 := split.Match(cmux.HTTP1()), split.Match(cmux.HTTP2())
	grpcServer := m.socket.server
	m.tasks.Go(func() { httpServer.Serve(http1) })
	m.tasks.Go(func() { grpcServer.Serve(http2) })
	m.tasks.Go(func() {
		split.Serve()
		httpServer.Close()
	})
}

// reservedFiles is how many file descriptors are reserved for the member, as in etcd.
// Connections on the socket cannot use them.
const reservedFiles = 150

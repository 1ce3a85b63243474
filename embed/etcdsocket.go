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
	mu     sync.Mutex
	now    *listen.Socket // nil if there is none
	calls  *grpc.Server   // nil until the member runs
	closed bool

	conns    context.Context // its end closes all connections; set together with calls
	endConns context.CancelFunc
}

// open listens at the member's socket. Clients that connect wait until serveSocket has run.
func (d *etcdSocket) open(c Config) error {
	l, err := net.Listen("unix", c.Socket)
	if err != nil {
		return socketError(c.Socket, err)
	}
	if err := os.Chmod(c.Socket, c.SocketMode); err != nil {
		l.Close()
		return socketError(c.Socket, err)
	}
	d.shut()
	d.now = listen.NewSocket(l)
	return nil
}

// shut stops listening. If another process has replaced the socket file, that file stays.
func (d *etcdSocket) shut() {
	if d.now != nil {
		d.now.Close()
	}
}

// close closes the socket permanently: KeepSocket does not create it again.
func (d *etcdSocket) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.closed = true
	d.shut()
}

// hangUp closes the socket's connections. By then etcd's server has stopped, and all calls have ended.
func (d *etcdSocket) hangUp() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.calls != nil {
		defer d.endConns()                                  // gRPC does not know the connections that have sent nothing
		t := time.AfterFunc(inprocess.DeadTimeout, func() { // a client is silent, or never reads its answer
			d.endConns()
			d.calls.Stop()
		})
		defer t.Stop()
		d.calls.GracefulStop()
	}
}

// KeepSocket creates Config.Socket again if its file is gone, and reports whether it
// did. It returns ErrSocket if it cannot create the socket, for example because the
// directory is gone too or another process uses the path. A program with a Socket
// should call it now and then.
func (m *Member) KeepSocket() (again bool, err error) {
	d := &m.socket
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed || d.now == nil || m.life.Err() != nil || d.now.Found() {
		return false, nil
	}
	unlock, err := prepareSocket(m.cfg.Socket)
	if err != nil {
		return false, err
	}
	defer unlock() // from then on, the listening socket shows that the path is in use
	if err := d.open(m.cfg); err != nil {
		return false, err
	}
	m.answer(d.now)
	return true, nil
}

// serveSocket answers on the socket from now on, even without a quorum: see awaitQuorum.
func (m *Member) serveSocket() {
	m.socket.mu.Lock()
	defer m.socket.mu.Unlock()
	if m.socket.now == nil || m.socket.closed {
		return
	}
	g := v3rpc.Server(m.srv, nil, nil, m.socketOptions...)
	v3electionpb.RegisterElectionServer(g, m.calls.Elections)
	v3lockpb.RegisterLockServer(g, m.calls.Locks)
	m.register(g)
	m.socket.calls = g
	m.socket.conns, m.socket.endConns = context.WithCancel(context.Background())
	m.answer(m.socket.now)
}

// answer serves l as etcd serves its own socket: gRPC, and health, version and metrics by HTTP.
func (m *Member) answer(l net.Listener) {
	in := net.Listener(listen.Steady{Listener: l, Log: m.log, Says: "etcd's socket is temporarily not accepting connections"})
	if files, err := etcdruntime.FDLimit(); err == nil && files > reservedFiles {
		in = transport.LimitListener(in, int(files-reservedFiles))
	}
	pages := http.NewServeMux()
	etcdhttp.HandleVersion(pages, m.srv)
	etcdhttp.HandleMetrics(pages)
	etcdhttp.HandleHealth(m.etcd.GetLogger(), pages, m.srv)
	web := &http.Server{Handler: pages, ReadHeaderTimeout: time.Minute}
	split := cmux.New(listen.Until(m.socket.conns, in))
	http1, http2 := split.Match(cmux.HTTP1()), split.Match(cmux.HTTP2())
	calls := m.socket.calls
	m.tasks.Go(func() { web.Serve(http1) })
	m.tasks.Go(func() { calls.Serve(http2) })
	m.tasks.Go(func() {
		split.Serve()
		web.Close()
	})
}

// reservedFiles is how many file descriptors are reserved for the member, as in etcd.
// Connections on the socket cannot use them.
const reservedFiles = 150

package core

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/recipes"
)

const (
	// ReadyTimeout is how long a probe over HTTP waits for the node.
	ReadyTimeout = 2 * time.Second
	// MaxStreams leaves connections free for short requests, since streams stay open.
	MaxStreams = 192

	maxHolds        = 512 // holds stay open too, and are counted separately from streams
	maxControlConns = 1024
	maxHeaderBytes  = 16 << 10
	readTimeout     = 5 * time.Second // requests have small bodies
)

// A Server serves HTTP/1 on the listeners of the node, or on those of one application. It owns its
// goroutines: Stop waits for them to end.
type Server struct {
	log     *slog.Logger
	idle    time.Duration
	ctx     context.Context // the parent of all requests
	cancel  context.CancelFunc
	servers []*http.Server
	serving sync.WaitGroup
}

// NewServer returns a Server that closes connections which have been idle for that long.
func NewServer(log *slog.Logger, idle time.Duration) *Server {
	s := &Server{log: log, idle: idle}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Limited returns a listener that outlasts a failure to accept, which it logs with the text says. It
// limits the number of connections.
func (s *Server) Limited(l net.Listener, says string) net.Listener {
	return listen.Limit(listen.Steady{Listener: l, Log: s.log, Says: says}, maxControlConns, s.ctx.Done())
}

// Serve begins to serve h on l. It must not be called beside Stop.
func (s *Server) Serve(l net.Listener, h http.Handler) {
	server := &http.Server{
		Handler: h, MaxHeaderBytes: maxHeaderBytes, ReadHeaderTimeout: readTimeout, ReadTimeout: readTimeout, IdleTimeout: s.idle,
		BaseContext: func(net.Listener) context.Context { return s.ctx }, ConnContext: withCaller,
		ErrorLog: slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
	}
	s.servers = append(s.servers, server)
	s.serving.Go(func() {
		if err := server.Serve(l); s.ctx.Err() == nil {
			s.log.Error("serve HTTP", "on", l.Addr(), "err", err)
		}
	})
}

// Stop ends all requests, and returns when none is left.
func (s *Server) Stop() {
	s.cancel() // this ends the open streams
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	for _, server := range s.servers {
		if server.Shutdown(ctx) != nil {
			server.Close()
		}
	}
	s.serving.Wait()
}

// onFirstRequest builds a handler when it is first needed. Building the routes would take a twentieth of
// a node's start, and many programs never use the socket.
func onFirstRequest(build func() http.Handler) http.Handler {
	handler := sync.OnceValue(build)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { handler().ServeHTTP(w, r) })
}

// API returns the HTTP API of this node.
func (n *Core) API(streams api.Slots) api.API {
	return api.API{ID: n.ID, Name: n.cfg.Name, Others: n.others, Streams: streams, Ended: n.done, Client: n.Started, Members: func(ctx context.Context, refresh bool) any {
		if refresh {
			n.Refresh(ctx)
		}
		return n.parts.Show(n.Status().Members)
	}}
}

// Started returns the node's client; nil while the node is still starting.
func (n *Core) Started() *recipes.Client {
	if n.Starting() { // Start sets n.client before it changes the phase
		return nil
	}
	return n.Recipes
}

// others returns the names of all other nodes that are known, by their IDs.
func (n *Core) others() map[string]string {
	names := map[string]string{}
	for _, m := range n.Status().Members {
		if !m.Self {
			names[m.ID] = m.Name
		}
	}
	return names
}

// Holds returns the handlers through which HTTP callers hold locks and other recipes.
func (n *Core) Holds() *api.Holds {
	return &api.Holds{Room: api.AtMost(maxHolds), Caller: n.caller, API: n.API(nil), Client: func() *recipes.Client {
		if n.Starting() { // Start sets n.callers before it changes the phase
			return nil
		}
		return n.callers
	}}
}

type callerKey struct{}

// withCaller notes which process has opened the connection.
func withCaller(ctx context.Context, c net.Conn) context.Context {
	if u, ok := listen.Unwrap(c).(*net.UnixConn); ok {
		return context.WithValue(api.OnSocket(ctx, u), callerKey{}, processOf(u))
	}
	return ctx
}

// caller returns the lock owner's name for the process that sent a request, such as box1:4711. For
// a process in another PID namespace, the name has no PID.
func (n *Core) caller(r *http.Request) string {
	if p, _ := r.Context().Value(callerKey{}).(process); p.pid > 0 {
		return n.cfg.Name + ":" + strconv.Itoa(p.pid)
	}
	return n.cfg.Name
}

// RemoteCaller names a caller of a mounted handler by its address: 10.0.0.7:51234.
func (n *Core) RemoteCaller(r *http.Request) string {
	if _, _, err := net.SplitHostPort(r.RemoteAddr); err != nil { // the caller uses a Unix socket, or middleware has changed RemoteAddr
		return cmp.Or(strings.TrimPrefix(r.RemoteAddr, "@"), n.cfg.Name)
	}
	return r.RemoteAddr
}

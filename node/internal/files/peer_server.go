package files

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"
)

// peerIdleTimeout applies to connections from other nodes.
const peerIdleTimeout = time.Minute

// Serve serves an authenticated connection from another node until it is closed. In addition to the routes of package
// store, it has these:
//
//	GET  /hello               204 if this machine stores files
//	PUT  /v1/files/NAME       as on the control socket, for nodes that others cannot fetch from
//	POST /v1/files/NAME/back  likewise
//
// The same routes exist below /app/APP, for the files of the application APP.
func (rep *Keeper) Serve(c net.Conn) {
	select {
	case <-rep.started: // the port opens a moment earlier
	case <-rep.ctx.Done():
	}
	ctx, leave, err := rep.enter(context.Background())
	if err != nil {
		return
	}
	defer leave()
	defer context.AfterFunc(ctx, func() { c.SetDeadline(time.Unix(1, 0)); c.Close() })()
	mux := rep.peerRoutes()
	for name, app := range rep.Apps() {
		mux.Handle("/app/"+name+"/", http.StripPrefix("/app/"+name, app.peerRoutes()))
	}
	l := &oneConn{conn: c, closed: make(chan struct{})}
	(&http.Server{
		Handler: mux, ReadHeaderTimeout: peerIdleTimeout, IdleTimeout: peerIdleTimeout, MaxHeaderBytes: 16 << 10,
		BaseContext: func(net.Listener) context.Context { return ctx },
		ErrorLog:    slog.NewLogLogger(rep.cfg.Log.Handler(), slog.LevelDebug),
		ConnState: func(_ net.Conn, s http.ConnState) {
			if s == http.StateClosed {
				close(l.closed)
			}
		},
	}).Serve(l)
}

func (rep *Keeper) peerRoutes() *http.ServeMux {
	mux := http.NewServeMux()
	if rep.servesFiles() {
		mux.HandleFunc("GET /hello", rep.serveHello)
		rep.store.Route(mux)
		Routes{Keeper: rep, forwarded: true}.routeChanges(mux)
	}
	return mux
}

// oneConn is a listener with one connection. It ends when the server has closed that connection.
type oneConn struct {
	conn   net.Conn
	once   sync.Once
	closed chan struct{}
}

func (l *oneConn) Accept() (c net.Conn, err error) {
	l.once.Do(func() { c = struct{ net.Conn }{l.conn} }) // hide the TLS, or net/http would check its protocol again
	if c != nil {
		return c, nil
	}
	<-l.closed
	return nil, net.ErrClosed
}

func (l *oneConn) Close() error   { return nil }
func (l *oneConn) Addr() net.Addr { return l.conn.LocalAddr() }

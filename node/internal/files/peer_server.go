package files

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/quorate/quorate/internal/listen"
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
func (rep *Replicator) Serve(c net.Conn) {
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
	// The wrapper hides the TLS, or net/http would check its protocol again. The listener ignores ctx, so that Serve
	// returns only when the server has closed the connection.
	l := listen.NewHandoff(context.Background(), c.LocalAddr(), struct{ net.Conn }{c})
	(&http.Server{
		Handler: mux, ReadHeaderTimeout: peerIdleTimeout, IdleTimeout: peerIdleTimeout, MaxHeaderBytes: 16 << 10,
		BaseContext: func(net.Listener) context.Context { return ctx },
		ErrorLog:    slog.NewLogLogger(rep.cfg.Log.Handler(), slog.LevelDebug),
		ConnState: func(_ net.Conn, s http.ConnState) {
			if s == http.StateClosed {
				l.Close()
			}
		},
	}).Serve(l)
}

func (rep *Replicator) peerRoutes() *http.ServeMux {
	mux := http.NewServeMux()
	if rep.servesFiles() {
		mux.HandleFunc("GET /hello", rep.serveHello)
		rep.store.Route(mux)
		Routes{Replicator: rep, forwarded: true}.routeChanges(mux)
	}
	return mux
}

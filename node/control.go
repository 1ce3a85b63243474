package node

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/listen"
)

const (
	maxHeaderBytes  = 16 << 10
	readTimeout     = 5 * time.Second
	readyTimeout    = 2 * time.Second
	maxControlConns = 1024
	maxStreams      = 192 // streams stay open; the limit leaves connections free for short requests
	maxHolds        = 512 // holds stay open too, and are counted separately from streams
)

// control serves the control socket in HTTP/1. The socket opens as soon as Start has locked the data
// directory, before etcd runs, so that a blocked node can report why. control owns its goroutines:
// stop waits for them to end.
type control struct {
	socket *listen.Socket
	server *http.Server
	cancel context.CancelFunc
	done   chan struct{}
}

func serveControl(l net.Listener, routes http.Handler, log *slog.Logger) *control {
	ctx, cancel := context.WithCancel(context.Background())
	socket := listen.NewSocket(l)
	c := &control{socket: socket, cancel: cancel, done: make(chan struct{})}
	c.server = &http.Server{
		Handler:           routes,
		MaxHeaderBytes:    maxHeaderBytes,
		ReadHeaderTimeout: readTimeout,
		ReadTimeout:       readTimeout, // requests have small bodies
		IdleTimeout:       time.Minute,
		BaseContext:       func(net.Listener) context.Context { return ctx },
		ConnContext:       withCaller,
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
	go func() {
		defer close(c.done)
		if err := c.server.Serve(listen.Limit(listen.Steady{Listener: socket, Log: log, Says: "nobody can use the control socket for the moment"}, maxControlConns, ctx.Done())); !errors.Is(err, http.ErrServerClosed) {
			log.Error("serve control socket", "err", err)
		}
	}()
	return c
}

// onFirstRequest builds a handler when it is first needed. Building the routes would take a twentieth of
// a node's start, and many programs never use the socket.
func onFirstRequest(build func() http.Handler) http.Handler {
	handler := sync.OnceValue(build)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { handler().ServeHTTP(w, r) })
}

// stop ends all requests, and returns when none is left.
func (c *control) stop() {
	c.cancel() // this ends the open streams
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if c.server.Shutdown(ctx) != nil {
		c.server.Close()
	}
	<-c.done
}

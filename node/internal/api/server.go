package api

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/listen"
)

const (
	// ReadyTimeout is how long a probe over HTTP waits for the node.
	ReadyTimeout = 2 * time.Second
	// MaxStreams leaves connections free for short requests, since streams stay open.
	MaxStreams = 192

	maxControlConns = 1024
	maxHeaderBytes  = 16 << 10
	readTimeout     = 5 * time.Second // requests have small bodies
)

// A Server serves HTTP/1 on the listeners of the node, or on those of one application. It owns its
// goroutines: Stop waits for them to exit.
type Server struct {
	log         *slog.Logger
	idleTimeout time.Duration
	ctx         context.Context // the parent of all requests
	cancel      context.CancelFunc
	servers     []*http.Server
	serving     sync.WaitGroup
}

// NewServer returns a Server that closes connections which have been idle for that long.
func NewServer(log *slog.Logger, idle time.Duration) *Server {
	s := &Server{log: log, idleTimeout: idle}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// LimitListener returns a listener that limits the number of connections, and retries a failed Accept after logging
// logMsg.
func (s *Server) LimitListener(l net.Listener, logMsg string) net.Listener {
	return listen.Limit(listen.Retrying{Listener: l, Log: s.log, Warning: logMsg}, maxControlConns, s.ctx.Done())
}

// Serve starts serving h on l. It must not be called concurrently with Stop.
func (s *Server) Serve(l net.Listener, h http.Handler) {
	server := &http.Server{
		Handler: h, MaxHeaderBytes: maxHeaderBytes, ReadHeaderTimeout: readTimeout, ReadTimeout: readTimeout, IdleTimeout: s.idleTimeout,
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

// Stop cancels all requests and waits for them.
func (s *Server) Stop() {
	s.cancel() // closes the open streams
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	for _, server := range s.servers {
		if server.Shutdown(ctx) != nil {
			server.Close()
		}
	}
	s.serving.Wait()
}

package rpc

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/listen"
)

const (
	maxBodyBytes    = 64 << 10 // of a request or a response
	maxHeaderBytes  = 8 << 10
	maxConns        = 128
	maxConnsPerHost = 32 // so that one unauthenticated host cannot take them all
	Timeout         = 5 * time.Second
	idleTimeout     = time.Minute
	maxNodes        = 128 // of which a client remembers addresses
)

// ServerConfig is what [Serve] needs.
type ServerConfig struct {
	Listener net.Listener // from bootstrap.Bind; closed with the Server, or when Serve fails
	// TLS must require and verify client certificates of the cluster's voters. Every caller with such a
	// certificate is trusted. Use GetCertificate for renewal. GetConfigForClient is refused, since it
	// could return a weaker configuration.
	TLS        *tls.Config
	Cluster    string
	PeerStatus func() rules.PeerStatus // returns this node's current answer; must not block
	OnProbe    func(by Caller)         // called for every request from a node of this cluster; must not block; may be nil
	// RevokeLeases revokes the leases of a dead node (see [Client.NotifyExit]). If nil, such requests get 404.
	RevokeLeases func(context.Context, ExitNotice) error
	// Secret carries out one step of changing the cluster secret (see [Client.Secret]). If nil, such requests get 404.
	Secret func(context.Context, SecretRequest) SecretResponse
	// Records answers a request for the journal, or for a part of a report (see [Client.Records]). If nil,
	// such requests get 404.
	Records func(ctx context.Context, query []byte) []byte
	// Problems returns the node's current problems as JSON (see [Client.Problems]). It must not block. If nil, such
	// requests get 404.
	Problems func() []byte
	// Etcd serves etcd's protocol on a connection from another node. The connection ends when Etcd
	// returns. See [EtcdProto].
	Etcd func(net.Conn)
	// Files is like Etcd, but serves file downloads; see [FilesProto].
	Files func(net.Conn)
	// Pair handles the connections that begin with "q" instead of a TLS handshake. Their callers are not authenticated.
	// Pair must return when the connection is closed. If Pair is nil, such connections are refused.
	Pair   func(net.Conn)
	Logger *slog.Logger // discards if nil
	Gate   *gossip.Gate // for tests

	// Reached is called like OnProbe, with the local address at which another machine's request arrived. It may be nil.
	Reached func(by Caller, local netip.Addr)
	// Witness answers a node that asks at which of its addresses this one reaches it (see [Client.Witness]). If nil,
	// such requests get 404.
	Witness func(ctx context.Context, question []byte) []byte
}

// EtcdProto is the ALPN protocol that a node without a member requests at the cluster RPC port. The
// connection then carries etcd's gRPC.
const EtcdProto = "quorate-etcd/1"

// Server is the cluster RPC server.
type Server struct {
	cfg    ServerConfig
	l      *handshakeLimiter
	tls    *listen.TLS
	srv    *http.Server
	protos []string // for ALPN
	conns  sync.WaitGroup
	loop   sync.WaitGroup
	close  func()
}

// Serve starts the server. It rejects a TLS configuration that would admit unauthenticated callers.
func Serve(cfg ServerConfig) (*Server, error) {
	if isWeakTLS(cfg.TLS) {
		cfg.Listener.Close()
		return nil, errWeakTLS
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	s := &Server{cfg: cfg}
	s.close = sync.OnceFunc(s.shutdown)
	c := cfg.TLS.Clone()
	c.MinVersion = tls.VersionTLS13
	c.NextProtos = []string{"http/1.1"}
	s.l = newHandshakeLimiter(listen.Retrying{Listener: cfg.Listener, Log: cfg.Logger, Warning: gossip.Unheard}, cfg.Gate)
	s.srv = &http.Server{
		Handler: s.routes(), TLSConfig: c,
		ReadHeaderTimeout: Timeout, // also limits the TLS handshake
		ReadTimeout:       Timeout, WriteTimeout: Timeout, IdleTimeout: idleTimeout,
		MaxHeaderBytes: maxHeaderBytes,
		ErrorLog:       slog.NewLogLogger(cfg.Logger.With("logger", "rpc").Handler(), slog.LevelDebug), // unauthenticated hosts can cause these lines at will
		ConnState:      s.connState,
	}
	if cfg.Etcd != nil {
		c.NextProtos = append(c.NextProtos, EtcdProto)
		s.srv.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){EtcdProto: func(_ *http.Server, c *tls.Conn, _ http.Handler) {
			markAuthenticated(c)
			cfg.Etcd(c)
		}}
	}
	s.offerFiles(c)
	var l net.Listener = s.l
	if cfg.Pair != nil {
		l = pairListener{l, cfg.Pair}
	}
	s.tls, s.protos = listen.NewTLS(l, c), c.NextProtos
	s.loop.Go(func() {
		if err := s.srv.Serve(s.tls); !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
			cfg.Logger.Error("serve cluster RPC", "err", err)
		}
	})
	return s, nil
}

// routes omits the requests for which the configuration has no function.
func (s *Server) routes() *http.ServeMux {
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+probePath, s.handleProbe)
	if s.cfg.RevokeLeases != nil {
		mux.Handle("POST "+exitPath, checkEnvelope(s.cfg.Cluster, s.handleExit))
	}
	if s.cfg.Secret != nil {
		mux.Handle("POST "+secretEndpoint.path, checkEnvelope(s.cfg.Cluster, s.handleSecret))
	}
	if s.cfg.Witness != nil {
		mux.Handle("POST "+witnessEndpoint.path, checkEnvelope(s.cfg.Cluster, s.handleWitness))
	}
	if s.cfg.Records != nil {
		mux.Handle("POST "+recordsEndpoint.path, s.requireNodeID(s.handleRecords))
	}
	if s.cfg.Problems != nil {
		mux.Handle("POST "+problemsEndpoint.path, s.requireNodeID(s.handleProblems))
	}
	return mux
}

var errWeakTLS = errors.New("serve cluster RPC: the TLS configuration does not require client certificates signed by a CA")

func isWeakTLS(c *tls.Config) bool {
	return c == nil || c.ClientAuth != tls.RequireAndVerifyClientCert || c.ClientCAs == nil || c.GetConfigForClient != nil
}

// Retrust replaces ServerConfig.TLS for all later connections. With cut, it closes all earlier ones.
func (s *Server) Retrust(c *tls.Config, cut bool) error {
	if isWeakTLS(c) {
		return errWeakTLS
	}
	c = c.Clone()
	c.MinVersion, c.NextProtos = tls.VersionTLS13, s.protos
	s.tls.Replace(c, cut)
	return nil
}

// markAuthenticated stops counting a connection against the limits of handshakeLimiter once its caller has shown a
// certificate. Those limits are only for unauthenticated callers.
func markAuthenticated(c net.Conn) {
	if t, ok := c.(*tls.Conn); ok {
		raw := t.NetConn()
		if p, ok := raw.(*pairConn); ok {
			raw = p.Conn
		}
		if c, ok := raw.(*limitedConn); ok {
			c.release()
		}
	}
}

func (s *Server) connState(c net.Conn, state http.ConnState) {
	switch state {
	case http.StateActive:
		markAuthenticated(c)
	case http.StateNew:
		s.conns.Add(1)
	case http.StateClosed, http.StateHijacked:
		s.tls.Forget(c)
		s.conns.Done()
	}
}

// Close stops answering and waits for every goroutine. It may be called again.
func (s *Server) Close() { s.close() }

func (s *Server) shutdown() {
	s.l.Close() // first, so that srv.Close below misses no connection
	s.loop.Wait()
	s.srv.Close()
	s.conns.Wait()
}

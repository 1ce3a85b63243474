// Package nameserver answers DNS queries about the services and leaders of a cluster. It serves the
// zone "peer." and refuses all other names. docs/dns.md says what it answers.
//
// Queries cannot make the server's memory grow without limit. It keeps the names of the existing
// services and elections, and bounded caches of services and of host lookups.
package nameserver

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

const (
	maxQueries     = 2048 // further queries get SERVFAIL immediately
	maxConnections = 512
	maxQuerySize   = 1232                    // bytes over UDP
	answerTimeout  = 1500 * time.Millisecond // the timeout for one answer; resolvers give up after two seconds or more
	writeTimeout   = 2 * time.Second
)

// A Node is the node whose cluster the server answers for. *node.Node implements it.
type Node interface {
	recipes.Source
	Status() node.Status
}

// Config says where and how to answer.
type Config struct {
	Addr     netip.AddrPort // for UDP and TCP; port 0 picks a free port
	Log      *slog.Logger   // if nil, nothing is logged
	Resolver *net.Resolver  // looks up the host names of instances; if nil, net.DefaultResolver
}

// A Server answers until it is closed.
type Server struct {
	addr     netip.AddrPort
	log      *slog.Logger
	zone     *zone
	inFlight chan struct{} // semaphore for queries in flight
	servers  []*dns.Server

	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// Start opens the port and answers queries about n's cluster. It does not wait for the cluster. The
// caller must call Close.
func Start(n Node, cfg Config) (*Server, error) {
	udp, tcp, err := openPorts(cfg.Addr)
	if err != nil {
		return nil, err
	}
	s := &Server{
		addr: netip.AddrPortFrom(cfg.Addr.Addr(), uint16(tcp.Addr().(*net.TCPAddr).Port)),
		log:  cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)), inFlight: make(chan struct{}, maxQueries),
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.zone = newZone(s.ctx, n, dialAddr(s.addr).Addr(), cmp.Or(cfg.Resolver, net.DefaultResolver), &s.running)
	bounded := &listener{
		Listener: listen.Retrying{Listener: tcp, Log: s.log, Warning: "DNS over TCP is unavailable"},
		permits:  listen.Capacity{Total: maxConnections, PerHost: maxConnections / 2},
	}
	for _, d := range []*dns.Server{{PacketConn: udp, UDPSize: maxQuerySize}, {Listener: bounded}} {
		if err := s.serve(d); err != nil {
			s.Close()
			udp.Close()
			tcp.Close()
			return nil, listenError(cfg.Addr, err)
		}
	}
	return s, nil
}

// serve starts d and returns once it is serving, since d cannot be shut down earlier.
func (s *Server) serve(d *dns.Server) error {
	started := make(chan error, 2)
	d.Handler = dns.HandlerFunc(s.handle)
	d.NotifyStartedFunc = func() { started <- nil }
	s.running.Go(func() {
		err := d.ActivateAndServe()
		started <- err
		if err != nil {
			s.log.Error("the DNS server has stopped", "address", s.addr.String(), "err", err)
		}
	})
	s.servers = append(s.servers, d)
	return <-started
}

// Addr returns the address on which the server listens.
func (s *Server) Addr() netip.AddrPort { return s.addr }

// Close closes the port, and waits for the queries in progress.
func (s *Server) Close() {
	s.cancel()
	for _, d := range s.servers {
		d.Shutdown() // fails only if d has not started
	}
	s.running.Wait()
}

func (s *Server) handle(w dns.ResponseWriter, r *dns.Msg) {
	if err := w.WriteMsg(s.reply(r, newQuerier(w.RemoteAddr(), r))); err != nil {
		s.log.Debug("DNS response not sent", "to", w.RemoteAddr().String(), "err", err)
		w.Close() // a partial answer may have been written to the connection
	}
}

// reply returns the message that answers r.
func (s *Server) reply(r *dns.Msg, from querier) *dns.Msg {
	a := s.answer(r, from)
	m := new(dns.Msg).SetRcode(r, a.code)
	m.Answer, m.Extra = a.records, a.extra
	m.Authoritative = a.code == dns.RcodeSuccess || a.code == dns.RcodeNameError
	if m.Authoritative && len(m.Answer) == 0 {
		m.Ns = []dns.RR{s.zone.soa()} // says how long a resolver may cache the empty answer
	}
	if opt := r.IsEdns0(); opt != nil {
		m.SetEdns0(maxQuerySize, opt.Do())
		if a.note != nil {
			m.IsEdns0().Option = []dns.EDNS0{a.note}
		}
	}
	m.Truncate(from.maxSize)
	// Ask for a retry over TCP only if more is missing than addresses, which the querier can look up by name. An answer
	// over TCP is never marked: a retry would get no more records, and the records are a random sample.
	m.Truncated = from.udp && (a.truncated || len(m.Answer) < len(a.records))
	return m
}

func (s *Server) answer(r *dns.Msg, from querier) answer {
	switch opt := r.IsEdns0(); {
	case r.Opcode != dns.OpcodeQuery:
		return answer{code: dns.RcodeNotImplemented}
	case len(r.Question) != 1:
		return answer{code: dns.RcodeFormatError}
	case opt != nil && opt.Version() != 0:
		return answer{code: dns.RcodeBadVers}
	}
	select {
	case s.inFlight <- struct{}{}:
		defer func() { <-s.inFlight }()
	default:
		return serverFailure("too many queries in flight")
	}
	ctx, cancel := context.WithTimeout(s.ctx, answerTimeout)
	defer cancel()
	a := s.zone.answer(ctx, r.Question[0], from)
	if a.code == dns.RcodeServerFailure {
		s.log.Debug("DNS query failed", "name", r.Question[0].Name, "why", a.note.ExtraText)
	}
	return a
}

// A listener immediately closes new connections that exceed its limits.
type listener struct {
	net.Listener
	permits listen.Capacity
}

func (l *listener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if release, ok := l.permits.Take(c); ok {
			return &conn{c, release}, nil
		}
		c.Close()
	}
}

// A conn adds a write timeout, so that a client that reads nothing cannot block the server. Package
// dns sets only read timeouts.
type conn struct {
	net.Conn
	release func()
}

func (c *conn) Write(b []byte) (int, error) {
	c.SetWriteDeadline(time.Now().Add(writeTimeout))
	return c.Conn.Write(b)
}

func (c *conn) Close() error {
	c.release()
	return c.Conn.Close()
}

package node

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"strconv"
	"time"

	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/node/internal/appport"
)

// startPort sets up the servers of the application's port; the method keep opens the port. If the
// port is on loopback, the handler local serves its HTTP routes.
func (s *servedApp) startPort(local http.Handler) (err error) {
	cfg := appport.Config{App: s.Name, Addr: s.addr(), Log: s.n.log}
	mux := http.NewServeMux()
	if err := s.world.RouteJSON(mux); err != nil {
		return err
	}
	mux.HandleFunc("GET /health", s.serveHealth)
	var h http.Handler
	if s.public() {
		if cfg.TLS, err = s.portTLS(); err != nil {
			return err
		}
		mux.Handle("/", s.routes(true))
		// The certificate has authenticated the caller, so any Host header is accepted. Cross-site requests are still
		// refused, even from a browser that has the certificate.
		h = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			web.Guard([]string{r.Host}, api.Exact(mux)).ServeHTTP(w, r)
		})
		s.world.Announce()
	} else {
		if s.Group != "" {
			cfg.Group = &appport.Group{Name: s.Group, ID: s.sockets.gid}
		}
		mux.Handle("/", local)
		h = web.Guard(nil, api.Exact(mux))
	}
	s.port = appport.New(cfg)
	s.world.Serve(s.port.GRPC)
	s.serve(s.port.HTTP, h)
	return nil
}

// url is where callers reach the port.
func (s *servedApp) url() string {
	u := url.URL{Scheme: "http", Host: net.JoinHostPort(s.host(), strconv.Itoa(s.Port))}
	if s.public() {
		u.Scheme = "https"
	}
	return u.String()
}

// host returns the address of the port. If the port listens on all addresses, host returns the node's
// advertised address, or else the machine's name.
func (s *servedApp) host() string {
	if ip := s.addr().Addr(); !ip.IsUnspecified() {
		return ip.String()
	}
	for _, m := range s.n.Status().Members {
		if u, err := url.Parse(m.PeerURL); err == nil && m.Self {
			if ip, err := netip.ParseAddr(u.Hostname()); err == nil && (len(s.n.config().Join) > 0 || !ip.IsLoopback()) {
				return ip.String()
			}
		}
	}
	name, _ := os.Hostname()
	return cmp.Or(name, loopback)
}

// portTLS returns the certificates of a port that other machines reach.
func (s *servedApp) portTLS() (*appport.TLS, error) {
	c := s.n.identity.load()
	t := &appport.TLS{Revocations: s.n.appPart(s.Name).Revocations}
	if c.keys == nil {
		ca, err := os.ReadFile(c.files.CAFile)
		if err != nil {
			return nil, fmt.Errorf("read the CA for application %s: %w", s.Name, err)
		}
		t.CAs = func() []byte { return ca }
		t.Certificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { // read each time, since the user renews it
			pair, err := tls.LoadX509KeyPair(c.files.CertFile, c.files.KeyFile)
			return &pair, err
		}
		return t, nil
	}
	keys := func() *pki.Keys { return s.n.identity.load().keys } // the keys change when the secret changes
	t.CAs = func() []byte { return keys().CAPEM() }
	// The certificate proves that this is a node of the cluster, under whichever name or address the caller
	// knows it. Making a new certificate costs less than the handshake.
	t.Certificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		dialled := hello.Conn.LocalAddr().(*net.TCPAddr).IP.String()
		leaf, err := keys().MintAppPort([]string{dialled, s.host(), hello.ServerName}, s.n.cfg.CertLifetime, time.Now())
		pair := leaf.TLS()
		return &pair, err
	}
	return t, nil
}

package apps

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/node/internal/address"
	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/node/internal/appport"
)

// startPort sets up the servers of the application's port; the method keep opens the port. If the
// port is on loopback, the handler local serves its HTTP routes.
func (s *app) startPort(local http.Handler) error {
	cfg, err := s.admission(s.Port)
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	if err := s.namespace.RouteJSON(mux); err != nil {
		return err
	}
	mux.HandleFunc("GET /health", s.serveHealth)
	mux.Handle("GET /metrics", s.metrics())
	if s.public() {
		local = s.routes(true)
	}
	mux.Handle("/", local)
	if s.public() || len(s.n.Config().Join) > 0 {
		s.namespace.Announce()
	}
	port := appport.New(cfg)
	s.open[s.Port] = port
	s.namespace.Serve(port.GRPC)
	s.http.Serve(port.HTTP, s.guardWeb(s.namespace.AdmitHTTP(api.Exact(mux))))
	return nil
}

// metrics serves what etcd has on its client port. Quorate's own metrics name the recipes of others, so they
// are left out. The counts of calls are those of the application.
func (s *app) metrics() http.Handler {
	process := prometheus.NewRegistry()
	process.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	etcd := without("grpc_server_", embed.Gatherer().Gather)
	return promhttp.HandlerFor(prometheus.Gatherers{process, prometheus.GathererFunc(etcd), s.namespace.Calls()}, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError, MaxRequestsInFlight: 8})
}

// without wraps gather, and drops the families whose names have that prefix.
func without[F interface{ GetName() string }](prefix string, gather func() ([]F, error)) func() ([]F, error) {
	return func() ([]F, error) {
		all, err := gather()
		return slices.DeleteFunc(all, func(f F) bool { return strings.HasPrefix(f.GetName(), prefix) }), err
	}
}

// host returns the address of the port. If the port listens on all addresses, host returns the node's
// advertised address, or else the machine's name.
func (s *app) host() string {
	if ip := s.addr(0).Addr(); !ip.IsUnspecified() {
		return ip.String()
	}
	for _, m := range s.n.Status().Members {
		if u, err := url.Parse(m.PeerURL); err == nil && m.Self {
			if ip, err := netip.ParseAddr(u.Hostname()); err == nil && (len(s.n.Config().Join) > 0 || !ip.IsLoopback()) {
				return ip.String()
			}
		}
	}
	name, _ := os.Hostname()
	return cmp.Or(name, address.Loopback)
}

// portTLS returns the cluster's certificates, for a port that other machines reach.
func (s *app) portTLS() (*appport.TLS, error) {
	c := s.n.Identity.Current()
	t := &appport.TLS{Revocations: s.n.part(s.Name).Revocations}
	if c.Keys == nil {
		ca, err := os.ReadFile(c.Files.CAFile)
		if err != nil {
			return nil, fmt.Errorf("read the CA for application %s: %w", s.Name, err)
		}
		t.CAs = func() []byte { return ca }
		t.Certificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { // read each time, since the user renews it
			pair, err := tls.LoadX509KeyPair(c.Files.CertFile, c.Files.KeyFile)
			return &pair, err
		}
		return t, nil
	}
	keys := func() *pki.Keys { return s.n.Identity.Current().Keys } // the keys change when the secret changes
	t.CAs = func() []byte { return keys().CAPEM() }
	// The certificate proves that this is a node of the cluster, under whichever name or address the caller
	// knows it. Making a new certificate costs less than the handshake.
	t.Certificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		dialled := hello.Conn.LocalAddr().(*net.TCPAddr).IP.String()
		leaf, err := keys().MintAppPort(append([]string{dialled, s.host(), hello.ServerName}, s.advertisedHosts()...), s.n.Config().CertLifetime, time.Now())
		pair := leaf.TLS()
		return &pair, err
	}
	return t, nil
}

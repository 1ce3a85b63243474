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

// startPort sets up the servers of the application's port, which reconcile opens. On loopback, local serves the HTTP
// routes.
func (a *app) startPort(local http.Handler) error {
	cfg, err := a.portConfig(a.Port)
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	if err := a.namespace.RouteJSON(mux); err != nil {
		return err
	}
	mux.HandleFunc("GET /health", a.serveHealth)
	mux.Handle("GET /metrics", a.metricsHandler())
	if a.isPublic() {
		local = a.routes(true)
	}
	mux.Handle("/", local)
	if a.isPublic() || len(a.mgr.Config().Join) > 0 {
		a.namespace.Announce()
	}
	port := appport.New(cfg)
	a.portByNumber[a.Port] = port
	a.namespace.Serve(port.GRPC)
	a.http.Serve(port.HTTP, a.guardBrowsers(a.namespace.AdmitHTTP(api.Normalize(mux))))
	return nil
}

// metricsHandler serves what etcd has on its client port. Quorate's own metrics name the recipes of others, so they
// are left out. The counts of calls are those of the application.
func (a *app) metricsHandler() http.Handler {
	process := prometheus.NewRegistry()
	process.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	etcd := dropMetrics("grpc_server_", embed.Gatherer().Gather)
	return promhttp.HandlerFor(prometheus.Gatherers{process, prometheus.GathererFunc(etcd), a.namespace.Calls()},
		promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError, MaxRequestsInFlight: 8})
}

// dropMetrics wraps gather, and drops the families whose names have that prefix.
func dropMetrics[F interface{ GetName() string }](prefix string, gather func() ([]F, error)) func() ([]F, error) {
	return func() ([]F, error) {
		all, err := gather()
		return slices.DeleteFunc(all, func(f F) bool { return strings.HasPrefix(f.GetName(), prefix) }), err
	}
}

// host returns the address of the port. If the port listens on all addresses, host returns the node's
// advertised address, or else the machine's name.
func (a *app) host() string {
	if ip := a.addr(0).Addr(); !ip.IsUnspecified() {
		return ip.String()
	}
	for _, m := range a.mgr.Status().Members {
		if u, err := url.Parse(m.PeerURL); err == nil && m.Self {
			if ip, err := netip.ParseAddr(u.Hostname()); err == nil && (len(a.mgr.Config().Join) > 0 || !ip.IsLoopback()) {
				return ip.String()
			}
		}
	}
	name, _ := os.Hostname()
	return cmp.Or(name, address.Loopback)
}

// portTLS returns the cluster's certificates, for a port that other machines reach.
func (a *app) portTLS() (*appport.TLS, error) {
	c := a.mgr.Identity.Current()
	t := &appport.TLS{Generation: a.mgr.partition(a.Name).Generation}
	if c.Keys == nil {
		ca, err := pki.ReadFile(c.Files.CAFile)
		if err != nil {
			return nil, fmt.Errorf("read the CA for application %s: %w", a.Name, err)
		}
		t.CAs = func() []byte { return ca }
		t.Certificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { // read each time, since the user renews it
			pair, err := pki.LoadKeyPair(c.Files.CertFile, c.Files.KeyFile)
			return &pair, err
		}
		return t, nil
	}
	keys := func() *pki.Keys { return a.mgr.Identity.Current().Keys } // the keys change when the secret changes
	t.CAs = func() []byte { return keys().CAPEM() }
	// The certificate proves that this is a node of the cluster, under whichever name or address the caller
	// knows it. Making a new certificate costs less than the handshake.
	t.Certificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		dialled := hello.Conn.LocalAddr().(*net.TCPAddr).IP.String()
		leaf, err := keys().MintAppPort(append([]string{dialled, a.host(), hello.ServerName}, a.advertisedHosts()...), a.mgr.Config().CertLifetime, time.Now())
		pair := leaf.TLS()
		return &pair, err
	}
	return t, nil
}

//go:build unix

package embed_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/pki"
)

// The raft port accepts only voters of the cluster.
func TestRaftPort(t *testing.T) {
	t.Parallel()
	keys := newKeys(t, "acme")
	f, err := keys.WriteFiles(filepath.Join(t.TempDir(), "tls"), 0, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	c := fastConfig(t)
	c.PeerURL, c.PeerTLS = strings.Replace(c.PeerURL, "http:", "https:", 1), peerTLS(f)
	startReady(t, c)
	cas := x509.NewCertPool()
	cas.AppendCertsFromPEM(keys.CAPEM())
	for _, tt := range []struct {
		who  string
		keys *pki.Keys
		role pki.Role // "" presents no certificate
		ok   bool
	}{
		{"a voter", keys, pki.RoleVoter, true},
		{"a client", keys, pki.RoleClient, false},
		{"a voter of another cluster", newKeys(t, "acme"), pki.RoleVoter, false},
		{"nobody", keys, "", false},
	} {
		config := &tls.Config{RootCAs: cas, ServerName: f.ServerName}
		if tt.role != "" {
			_, leaf, err := tt.keys.Mint(tt.role, 0, time.Now())
			if err != nil {
				t.Fatal(err)
			}
			// Present the certificate even if the server does not list its CA.
			config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
				cert := leaf.TLS()
				return &cert, nil
			}
		}
		client := &http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}, Timeout: testTimeout}
		resp, err := client.Get(c.PeerURL + "/members")
		if err == nil {
			resp.Body.Close()
		}
		if got := err == nil; got != tt.ok {
			t.Errorf("%s is accepted: %v (%v)", tt.who, got, err)
		}
		for range 70 { // an authenticated connection holds none of the 64 permits for unauthenticated ones
			if !tt.ok {
				break
			}
			client := &http.Client{Transport: &http.Transport{TLSClientConfig: config}, Timeout: testTimeout}
			defer client.CloseIdleConnections()
			resp, err := client.Get(c.PeerURL + "/members")
			if err != nil {
				t.Fatal(err)
			}
			io.Copy(io.Discard, resp.Body) // keeps the connection open
			resp.Body.Close()
		}
	}
}

// A member whose raft port has failed permanently exits with an error.
func TestRaftPortBroken(t *testing.T) {
	t.Parallel()
	m, err := embed.Start(t.Context(), fastConfig(t))
	if err != nil {
		t.Fatal(err)
	}
	waitFor(t, "ready", m.Ready())
	if err := m.BreakPort(); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the member to exit", m.Done())
	if err := m.Err(); !errors.Is(err, embed.ErrFatal) || !strings.Contains(err.Error(), "the other members can no longer connect to this one") {
		t.Errorf("the member exited with %v", err)
	}
	m.Stop(t.Context())
}

func newKeys(t *testing.T, cluster string) *pki.Keys {
	t.Helper()
	k, err := pki.Derive(pki.NewSecret(), cluster)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func peerTLS(f pki.Files) embed.PeerTLS {
	return embed.PeerTLS{
		CertFile: f.CertFile, KeyFile: f.KeyFile, ClientCertFile: f.ClientCertFile, ClientKeyFile: f.ClientKeyFile,
		CAFile: f.CAFile, ServerName: f.ServerName, AllowedCNs: f.AllowedCNs,
	}
}

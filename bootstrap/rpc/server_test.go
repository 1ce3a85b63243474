package rpc_test

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/internal/testenv"
)

// TestServeRefusesLaxTLS checks that the server requires verified client certificates.
func TestServeRefusesLaxTLS(t *testing.T) {
	id := acme(t)
	for name, lax := range map[string]func(*tls.Config){
		"no certificate demanded":  func(c *tls.Config) { c.ClientAuth = tls.VerifyClientCertIfGiven },
		"any certificate":          func(c *tls.Config) { c.ClientAuth = tls.RequireAnyClientCert },
		"the system's authorities": func(c *tls.Config) { c.ClientCAs = nil },
		"another config by name": func(c *tls.Config) {
			c.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return nil, nil }
		},
	} {
		t.Run(name, func(t *testing.T) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			c := id.server.Clone()
			lax(c)
			if s, err := rpc.Serve(rpc.ServerConfig{Listener: l, TLS: c, Cluster: "acme", PeerStatus: newPeerStatus}); err == nil {
				s.Close()
				t.Error("it serves")
			}
			if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
				t.Errorf("the listener was left open: %v", err)
			}
		})
	}
}

// clientHello returns a TLS ClientHello message.
func clientHello(t *testing.T, config *tls.Config) []byte {
	t.Helper()
	ours, theirs := net.Pipe()
	defer theirs.Close()
	defer ours.Close()
	go tls.Client(theirs, config).Handshake() // returns when the pipe is closed
	b := make([]byte, 4096)
	n, err := ours.Read(b)
	if err != nil {
		t.Fatal(err)
	}
	return b[:n]
}

// TestServeBounds checks the resource limits: 32 unauthenticated connections per address, each until the handshake
// timeout, 8 KiB of headers and 64 KiB of body.
func TestServeBounds(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	id := acme(t)
	s := serve(t, "acme", id.server, newPeerStatus(), nil)
	// Each connection sends a ClientHello. One that gets a permit receives a response and holds the permit until the
	// handshake timeout. The others are closed without a response.
	hello := clientHello(t, id.client)
	var idle []net.Conn
	began := time.Now()
	for range 40 {
		c, err := net.Dial("tcp", s.addr.String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		c.Write(hello) // fails only if closed, which the read below detects
		idle = append(idle, c)
	}
	closed := 0
	for _, c := range idle {
		c.SetReadDeadline(time.Now().Add(testTimeout))
		if n, err := c.Read(make([]byte, 1)); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatal("neither answered nor closed")
		} else if n == 0 {
			closed++
		}
	}
	// Permits are released after 5s, which on a busy machine may be before the last dial.
	if slow := time.Since(began) > 4*time.Second; closed != 8 && (!slow || closed > 8) {
		t.Errorf("%d of 40 idle connections were closed at once, want 8", closed)
	}
	for _, c := range idle { // the handshake timeout releases each permit, then closes the connection
		c.SetReadDeadline(time.Now().Add(testTimeout))
		if _, err := io.Copy(io.Discard, c); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatal("unauthenticated connections were not closed")
		}
	}
	if _, err := newClient(t, "acme", id.client, nil).Probe(t.Context(), s.addr, caller); err != nil {
		t.Errorf("unauthenticated connections block a peer: %v", err)
	}

	h := &http.Client{Transport: &http.Transport{TLSClientConfig: id.client}}
	defer h.CloseIdleConnections()
	for _, tt := range []struct {
		name   string
		method string
		path   string
		body   io.Reader
		header string
		want   int
	}{
		{"long body", "POST", "/v1/answer", strings.NewReader(strings.Repeat(" ", 70<<10)), "", 400},
		{"no JSON", "POST", "/v1/answer", strings.NewReader("x"), "", 400},
		{"other method", "GET", "/v1/answer", nil, "", 405},
		{"other path", "GET", "/debug/pprof/", nil, "", 404},
		{"long header", "POST", "/v1/answer", nil, strings.Repeat("x", 20<<10), 431},
		{"from the future", "POST", "/v1/answer", strings.NewReader(`{"format":9,"since":8,"cluster":"acme","nonce":"n"}`), "", 426},
		{"other cluster", "POST", "/v1/answer", strings.NewReader(`{"format":1,"since":1,"cluster":"other","nonce":"n"}`), "", 403},
	} {
		t.Run(tt.name, func(t *testing.T) {
			q, err := http.NewRequest(tt.method, "https://"+s.addr.String()+tt.path, tt.body)
			if err != nil {
				t.Fatal(err)
			}
			if tt.header != "" {
				q.Header.Set("X", tt.header)
			}
			resp, err := h.Do(q)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			if resp.StatusCode != tt.want {
				t.Errorf("status %d, want %d", resp.StatusCode, tt.want)
			}
		})
	}
}

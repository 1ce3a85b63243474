package rpc_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/pki"
)

// identity holds a node's TLS credentials, created as in package node.
type identity struct {
	keys           *pki.Keys
	server, client *tls.Config
}

func newIdentity(t testing.TB, secret pki.Secret, cluster string, lifetime time.Duration, now time.Time) identity {
	t.Helper()
	keys, err := pki.Derive(secret, cluster)
	if err != nil {
		t.Fatal(err)
	}
	server, client, err := keys.Mint(pki.RoleVoter, lifetime, now)
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(keys.CAPEM())
	return identity{
		keys: keys,
		server: &tls.Config{
			Certificates:     []tls.Certificate{server.TLS()},
			ClientAuth:       tls.RequireAndVerifyClientCert,
			ClientCAs:        pool,
			VerifyConnection: onlyVoters,
		},
		client: &tls.Config{Certificates: []tls.Certificate{client.TLS()}, RootCAs: pool, ServerName: keys.ServerName()},
	}
}

// onlyVoters rejects client nodes, as package node does.
func onlyVoters(s tls.ConnectionState) error {
	if cn := s.PeerCertificates[0].Subject.CommonName; cn != string(pki.RoleVoter) {
		return fmt.Errorf("a %s may not ask", cn)
	}
	return nil
}

func acme(t testing.TB) identity {
	return newIdentity(t, pki.NewSecret(), "acme", 0, time.Now())
}

// newPeerStatus returns a minimal valid answer.
func newPeerStatus() rules.PeerStatus {
	s := rules.Begin(rules.NewState(), rules.NewBoot(), rules.DataNone)
	at := func(port uint16) netip.AddrPort { return netip.AddrPortFrom(loopback, port) }
	return rules.NewPeerStatus(s, rules.Own{Cluster: "acme", Voters: 3, Join: []string{"127.0.0.1:1"}, Version: "0.0.1",
		Advertise: rules.Founder{ID: s.ID, Gossip: at(1), RPC: at(2), PeerURL: "https://127.0.0.1:3"}})
}

var loopback = netip.MustParseAddr("127.0.0.1")

var caller = rpc.Caller{ID: "00c0ffee12345678", Boot: "b", RPC: netip.AddrPortFrom(loopback, 9)}

type testServer struct {
	addr     netip.AddrPort
	requests atomic.Int64
	rpc      *rpc.Server
}

func serve(t testing.TB, cluster string, config *tls.Config, a rules.PeerStatus, gate *gossip.Gate) *testServer {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &testServer{addr: l.Addr().(*net.TCPAddr).AddrPort()}
	s.rpc, err = rpc.Serve(rpc.ServerConfig{Listener: l, TLS: config, Cluster: cluster, Gate: gate,
		PeerStatus: func() rules.PeerStatus { return a }, OnProbe: func(rpc.Caller) { s.requests.Add(1) }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.rpc.Close)
	return s
}

func newClient(t testing.TB, cluster string, config *tls.Config, gate *gossip.Gate) *rpc.Client {
	cl := rpc.NewClient(rpc.ClientConfig{TLS: config, Cluster: cluster, Gate: gate})
	t.Cleanup(cl.Close)
	return cl
}

func TestProbe(t *testing.T) {
	t.Parallel()
	id, want := acme(t), newPeerStatus()
	s := serve(t, "acme", id.server, want, nil)
	cl := newClient(t, "acme", id.client, nil)
	for range 3 {
		got, err := cl.Probe(t.Context(), s.addr, caller)
		if err != nil {
			t.Fatal(err)
		}
		if got.ID != want.ID || got.Boot != want.Boot || got.Starts != want.Starts || got.Advertise != want.Advertise || got.Seeds != want.Seeds {
			t.Errorf("answer = %+v, want %+v", got, want)
		}
	}
	if n := s.requests.Load(); n != 3 {
		t.Errorf("OnProbe was called %d times, want 3", n)
	}
	s.rpc.Close()
	if _, err := cl.Probe(t.Context(), s.addr, caller); !errors.Is(err, rpc.ErrUnreachable) {
		t.Errorf("err = %v after Close", err)
	}
}

// TestProbeErrors checks the classification of each kind of bad peer.
func TestProbeErrors(t *testing.T) {
	t.Parallel()
	now := time.Now()
	secret := pki.NewSecret()
	ours := newIdentity(t, secret, "acme", 0, now)
	foreign := acme(t)
	renamed := newIdentity(t, secret, "emca", 0, now)
	expired := newIdentity(t, secret, "acme", time.Hour, now.Add(-2*time.Hour))
	clientLeaf := func() *tls.Config {
		_, leaf, err := ours.keys.Mint(pki.RoleClient, 0, now)
		if err != nil {
			t.Fatal(err)
		}
		c := ours.client.Clone()
		c.Certificates = []tls.Certificate{leaf.TLS()}
		return c
	}()
	noCert := ours.client.Clone()
	noCert.Certificates = nil
	// An authority that signs for two clusters is the user's own.
	skipVerify := foreign.client.Clone()
	skipVerify.InsecureSkipVerify = true
	shut := &gossip.Gate{}
	shut.Shut()

	raw := func(respond func(net.Conn)) netip.AddrPort { return rawServer(t, respond) }
	for _, tt := range []struct {
		name   string
		addr   netip.AddrPort
		client *tls.Config
		gate   *gossip.Gate
		want   error
		text   string
	}{
		{"other secret", serve(t, "acme", foreign.server, newPeerStatus(), nil).addr, ours.client, nil, rpc.ErrOtherSecret,
			"its certificate is not one of ours"},
		{"other cluster name", serve(t, "emca", renamed.server, newPeerStatus(), nil).addr, ours.client, nil, rpc.ErrOtherSecret,
			"its certificate is not one of ours"},
		{"it refuses our authority", serve(t, "acme", ours.server, newPeerStatus(), nil).addr, skipVerify, nil, rpc.ErrOtherSecret,
			"it rejects our certificate"},
		{"it refuses our role", serve(t, "acme", ours.server, newPeerStatus(), nil).addr, clientLeaf, nil, rpc.ErrOtherSecret, "it rejects our certificate"},
		{"we have none", serve(t, "acme", ours.server, newPeerStatus(), nil).addr, noCert, nil, rpc.ErrOtherSecret, "it rejects our certificate"},
		{"other cluster, same authority", serve(t, "other", ours.server, newPeerStatus(), nil).addr, ours.client, nil, rpc.ErrStranger,
			`it belongs to cluster "other"`},
		{"its certificate is expired", serve(t, "acme", expired.server, newPeerStatus(), nil).addr, ours.client, nil, rpc.ErrCertDates, "its certificate"},
		{"ours is", serve(t, "acme", ours.server, newPeerStatus(), nil).addr, expired.client, nil, rpc.ErrCertDates, "it rejects our certificate"},
		{"nobody", netip.AddrPortFrom(loopback, 1), ours.client, nil, rpc.ErrUnreachable, "refused"},
		{"we are cut off", serve(t, "acme", ours.server, newPeerStatus(), nil).addr, ours.client, shut, rpc.ErrUnreachable, "partitioned"},
		{"it is cut off", serve(t, "acme", ours.server, newPeerStatus(), shut).addr, ours.client, nil, rpc.ErrUnreachable, ""},
		{"it hangs up", raw(func(net.Conn) {}), ours.client, nil, rpc.ErrUnreachable, ""},
		{"it speaks no TLS", raw(func(c net.Conn) { io.WriteString(c, "220 mail.example.com ESMTP\r\n") }), ours.client, nil,
			rpc.ErrStranger, "does not speak TLS"},
		{"it answers nonsense", httpsServer(t, ours.server, func(w http.ResponseWriter) { io.WriteString(w, "<html>") }), ours.client, nil,
			rpc.ErrStranger, "an unknown format"},
		{"it answers without end", httpsServer(t, ours.server, func(w http.ResponseWriter) { w.Write(bytes.Repeat([]byte(" "), 200<<10)) }),
			ours.client, nil, rpc.ErrStranger, "more than"},
		{"it answers another question", httpsServer(t, ours.server, func(w http.ResponseWriter) {
			io.WriteString(w, `{"format":1,"since":1,"cluster":"acme","nonce":"old","answer":{}}`)
		}), ours.client, nil, rpc.ErrStranger, "belongs to another request"},
		{"it is of a far future", httpsServer(t, ours.server, func(w http.ResponseWriter) {
			io.WriteString(w, `{"format":9,"since":7,"cluster":"acme","nonce":"x"}`)
		}), ours.client, nil, rpc.ErrVersion, "speaks version 9"},
		{"it does not understand us", httpsServer(t, ours.server, func(w http.ResponseWriter) {
			w.WriteHeader(http.StatusUpgradeRequired)
			io.WriteString(w, `{"format":1,"since":1,"cluster":"acme","nonce":"x"}`)
		}), ours.client, nil, rpc.ErrVersion, "does not understand"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, err := newClient(t, "acme", tt.client, tt.gate).Probe(t.Context(), tt.addr, caller)
			if !errors.Is(err, tt.want) || !strings.Contains(err.Error(), tt.text) {
				t.Errorf("err = %v, want %v with %q", err, tt.want, tt.text)
			}
			for _, other := range []error{
				rpc.ErrUnreachable, rpc.ErrOtherSecret, rpc.ErrStranger, rpc.ErrVersion,
				rpc.ErrCertDates,
			} {
				if other != tt.want && errors.Is(err, other) {
					t.Errorf("err = %v is also %v", err, other)
				}
			}
		})
	}
}

// TestProbeIsBounded probes a server that accepts the connection but never responds.
func TestProbeIsBounded(t *testing.T) {
	t.Parallel()
	held := make(chan struct{})
	defer close(held)
	addr := rawServer(t, func(net.Conn) { <-held })
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	start := time.Now()
	if _, err := newClient(t, "acme", acme(t).client, nil).Probe(ctx, addr, caller); !errors.Is(err, rpc.ErrUnreachable) {
		t.Errorf("err = %v", err)
	}
	if d := time.Since(start); d > 20*time.Second {
		t.Errorf("took %v", d)
	}
}

// The server keeps accepting after an Accept error such as ENOMEM.
func TestProbeAfterFailedAccept(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	id := acme(t)
	s, err := rpc.Serve(rpc.ServerConfig{
		Listener:   &failsOnce{Listener: l},
		TLS:        id.server,
		Cluster:    "acme",
		PeerStatus: newPeerStatus,
		OnProbe:    func(rpc.Caller) {},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if _, err := newClient(t, "acme", id.client, nil).Probe(ctx, l.Addr().(*net.TCPAddr).AddrPort(), caller); err != nil {
		t.Error(err)
	}
}

type failsOnce struct {
	net.Listener
	failed bool
}

func (l *failsOnce) Accept() (net.Conn, error) {
	if !l.failed {
		l.failed = true
		return nil, &net.OpError{Op: "accept", Err: os.NewSyscallError("accept4", syscall.ENOMEM)}
	}
	return l.Listener.Accept()
}

func rawServer(t *testing.T, respond func(net.Conn)) netip.AddrPort {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				respond(c)
			}()
		}
	}()
	return l.Addr().(*net.TCPAddr).AddrPort()
}

// httpsServer starts a server with a valid certificate and arbitrary responses.
func httpsServer(t *testing.T, config *tls.Config, respond func(http.ResponseWriter)) netip.AddrPort {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { respond(w) })}
	go srv.Serve(tls.NewListener(l, config))
	t.Cleanup(func() { srv.Close() })
	return l.Addr().(*net.TCPAddr).AddrPort()
}

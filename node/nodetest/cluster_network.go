package nodetest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"
)

// A raftNetwork carries the raft traffic between members. Each member has a TLS-terminating proxy, its tap, at its
// advertised address. The tap identifies the caller by its certificate, so a node can be partitioned in both
// directions.
type raftNetwork struct {
	mu          sync.Mutex
	partitioned map[int]bool
	taps        map[int]*tap
	keys        map[string]int // the node's number, by the public key of its client certificate
	relays      map[*relay]struct{}
}

// tap listens for one member.
type tap struct {
	l  net.Listener
	wg sync.WaitGroup
}

// relay is one connection from one member to another.
type relay struct {
	from, to int // from is -1 until it is known
	caller   net.Conn
	member   net.Conn // nil until it is dialled
}

const handshakeTimeout = 5 * time.Second

func newRaftNetwork() *raftNetwork {
	return &raftNetwork{partitioned: map[int]bool{}, taps: map[int]*tap{}, keys: map[string]int{}, relays: map[*relay]struct{}{}}
}

// tap returns the hook that puts a tap in front of node i. The node's member then listens on the
// port inner.
func (n *raftNetwork) tap(i, inner int) func(netip.AddrPort, *tls.Config, *tls.Config) (netip.AddrPort, error) {
	return func(public netip.AddrPort, server, client *tls.Config) (netip.AddrPort, error) {
		key, err := clientKey(client)
		if err != nil {
			return netip.AddrPort{}, err
		}
		l, err := net.Listen("tcp", public.String())
		if err != nil {
			return netip.AddrPort{}, fmt.Errorf("listen on the raft address: %w", err)
		}
		t := &tap{l: l}
		n.mu.Lock()
		defer n.mu.Unlock()
		if other, known := n.keys[key]; known && other != i {
			l.Close()
			return netip.AddrPort{}, errors.New("two nodes have the same client certificate, " +
				"so their calls cannot be told apart: leave Config.TLS empty or give each node its own certificate")
		}
		n.keys[key], n.taps[i] = i, t
		at := netip.AddrPortFrom(public.Addr(), uint16(inner))
		client = client.Clone()
		if client.ServerName == "" {
			client.ServerName = public.Addr().String()
		}
		// Nothing here is secret, and post-quantum key exchange is slow under the race detector.
		client.CurvePreferences = []tls.CurveID{tls.CurveP256}
		server = server.Clone()
		server.CurvePreferences = []tls.CurveID{tls.X25519, tls.CurveP256}
		t.wg.Go(func() { n.accept(i, t, at, server, client) })
		return at, nil
	}
}

// clientKey returns the public key that identifies a node when it calls another.
func clientKey(client *tls.Config) (string, error) {
	c, err := client.GetClientCertificate(&tls.CertificateRequestInfo{})
	if err != nil {
		return "", fmt.Errorf("read client certificate: %w", err)
	}
	leaf, err := x509.ParseCertificate(c.Certificate[0])
	if err != nil {
		return "", fmt.Errorf("read client certificate: %w", err)
	}
	return string(leaf.RawSubjectPublicKeyInfo), nil
}

func (n *raftNetwork) accept(i int, t *tap, at netip.AddrPort, server, client *tls.Config) {
	for {
		c, err := t.l.Accept()
		if err != nil {
			return // closed
		}
		r := &relay{from: -1, to: i, caller: c}
		if !n.add(r) {
			continue
		}
		t.wg.Go(func() {
			defer n.drop(r)
			if err := n.connect(r, at, server, client); err == nil {
				r.copy()
			}
		})
	}
}

// add accepts a connection, unless its target member is partitioned.
func (n *raftNetwork) add(r *relay) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.partitioned[r.to] || n.taps[r.to] == nil {
		r.caller.Close()
		return false
	}
	n.relays[r] = struct{}{}
	return true
}

func (n *raftNetwork) drop(r *relay) {
	n.mu.Lock()
	defer n.mu.Unlock()
	r.close()
	delete(n.relays, r)
}

// connect dials the member and finds out which node is calling. It dials before the TLS
// handshake with the caller, which is wasted if the dial fails. That is common: a node that
// waits to be admitted has no member yet, and the others call it ten times a second.
func (n *raftNetwork) connect(r *relay, at netip.AddrPort, server, client *tls.Config) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), handshakeTimeout)
	defer cancel()
	backend, err := (&net.Dialer{}).DialContext(ctx, "tcp", at.String())
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			backend.Close()
		}
	}()
	caller := tls.Server(r.caller, server)
	if err := caller.HandshakeContext(ctx); err != nil {
		return err
	}
	member := tls.Client(backend, client)
	if err := member.HandshakeContext(ctx); err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	from, known := n.keys[string(caller.ConnectionState().PeerCertificates[0].RawSubjectPublicKeyInfo)]
	r.from, r.member = from, member
	if !known || n.partitioned[from] || n.partitioned[r.to] {
		r.close()
		return net.ErrClosed
	}
	r.caller = caller
	return nil
}

// copy carries bytes until one side ends.
func (r *relay) copy() {
	done := make(chan struct{})
	go func() {
		defer close(done)
		io.Copy(r.member, r.caller)
		r.close()
	}()
	io.Copy(r.caller, r.member)
	r.close()
	<-done
}

// close closes both connections without a TLS close alert, which could block.
func (r *relay) close() {
	for _, c := range []net.Conn{r.caller, r.member} {
		switch c := c.(type) {
		case nil:
		case *tls.Conn:
			c.NetConn().Close()
		default:
			c.Close()
		}
	}
}

func (n *raftNetwork) setPartitioned(i int, off bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.partitioned[i] = off
	if off {
		n.closeRelays(i)
	}
}

func (n *raftNetwork) closeRelays(i int) {
	for r := range n.relays {
		if r.from == i || r.to == i {
			r.close()
		}
	}
}

// removeTap removes the tap of a member that has exited.
func (n *raftNetwork) removeTap(i int) {
	n.mu.Lock()
	t := n.taps[i]
	delete(n.taps, i)
	if t != nil {
		n.closeRelays(i)
	}
	n.mu.Unlock()
	if t != nil {
		t.l.Close()
		t.wg.Wait()
	}
}

package rpc

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/hostaddr"
)

// This file has the Client's connections, and what their handshakes reveal about a peer that gives no answer.

// ErrLargePackets is wrapped together with ErrUnreachable; see dropsLargePackets.
var ErrLargePackets = errors.New("its port responds to small packets, but not to large ones")

// A secretMismatchError is ErrOtherSecret, with what the peer's certificates say about the two secrets.
type secretMismatchError struct{ rules.SecretMismatch }

func (e secretMismatchError) Unwrap() error { return ErrOtherSecret }

func (e secretMismatchError) Error() string {
	if e.Newer {
		return ErrOtherSecret.Error() + ": it has replaced the secret that this node still has"
	}
	return ErrOtherSecret.Error() + ": it still has a secret that this node has replaced"
}

func SecretMismatchOf(err error) rules.SecretMismatch {
	var e secretMismatchError
	errors.As(err, &e)
	return e.SecretMismatch
}

// Retrust replaces ClientConfig.TLS for all later connections. With cut, it closes all earlier ones.
func (cl *Client) Retrust(c *tls.Config, cut bool) {
	cl.mu.Lock()
	cl.tls = c
	earlier := slices.Collect(maps.Keys(cl.conns))
	cl.mu.Unlock()
	if cut {
		for _, c := range earlier {
			c.Close()
		}
	}
}

// tlsConfig returns the TLS configuration for a connection that dial has returned. dial has already recorded that
// connection. So the connection either gets the configuration of the last Retrust, or that Retrust closes it.
func (cl *Client) tlsConfig(proto string) *tls.Config {
	cl.mu.Lock()
	defer cl.mu.Unlock()
	c := cl.tls.Clone()
	c.MinVersion, c.NextProtos = tls.VersionTLS13, []string{proto}
	return c
}

// dialTLS opens a connection for requests. The handshake continues even if the request has timed out.
func (cl *Client) dialTLS(ctx context.Context, network, addr string) (net.Conn, error) {
	raw, err := cl.dial(ctx, network, addr)
	if err != nil {
		cl.setBlackHole(addr, false)
		return nil, err
	}
	raw.SetDeadline(time.Now().Add(Timeout))
	config := cl.tlsConfig("http/1.1")
	host, _, _ := net.SplitHostPort(addr)
	config.ServerName = cmp.Or(config.ServerName, host)
	c := tls.Client(raw, config)
	err = c.HandshakeContext(ctx)
	chain := c.ConnectionState().PeerCertificates
	if refused, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		chain = refused.UnverifiedCertificates
	}
	if mismatch := cl.compareSecrets(chain); mismatch.Newer || mismatch.Older {
		err = secretMismatchError{mismatch}
	}
	if err != nil {
		raw.Close()
	}
	cl.setBlackHole(addr, errors.Is(err, os.ErrDeadlineExceeded) && cl.dropsLargePackets(ctx, addr))
	if err != nil {
		return nil, err
	}
	raw.SetDeadline(time.Time{})
	return c, nil
}

func (cl *Client) compareSecrets(chain []*x509.Certificate) rules.SecretMismatch {
	if cl.cfg.Compare == nil || len(chain) == 0 {
		return rules.SecretMismatch{}
	}
	return cl.cfg.Compare(chain)
}

// dropsLargePackets reports whether the process at addr answers a small request, but not a large request that was sent
// first. That tells a path that drops large packets from a frozen or starved process, at which a handshake hangs too.
// Go's HTTPS server cheaply refuses a plain-text request after its first bytes, so a slow process treats both requests
// alike.
func (cl *Client) dropsLargePackets(ctx context.Context, addr string) bool {
	var conns []net.Conn
	for _, padding := range []int{3000, 0} {
		c, err := cl.dial(ctx, "tcp", addr)
		if err != nil {
			return false
		}
		defer c.Close()
		c.SetWriteDeadline(time.Now().Add(mtuProbeTimeout))
		if _, err := io.WriteString(c, "GET /"+strings.Repeat("x", padding)+" HTTP/1.0\r\n\r\n"); err != nil {
			return false
		}
		conns = append(conns, c)
	}
	large, small := conns[0], conns[1]
	read := func(c net.Conn) error {
		c.SetReadDeadline(time.Now().Add(mtuProbeTimeout))
		_, err := c.Read(make([]byte, 1))
		return err
	}
	if read(small) != nil {
		return false
	}
	for range 2 { // this process may have been held up for the whole of one wait
		if !errors.Is(read(large), os.ErrDeadlineExceeded) {
			return false
		}
	}
	return true
}

const mtuProbeTimeout = time.Second

// setBlackHole records whether the path to addr drops large packets.
func (cl *Client) setBlackHole(addr string, drops bool) {
	cl.mu.Lock()
	defer cl.mu.Unlock()
	if !drops {
		delete(cl.blackHoles, addr)
	} else if len(cl.blackHoles) < maxNodes {
		cl.blackHoles[addr] = true
	}
}

// classifyFailure classifies the error of a request to addr. A request times out before its handshake does, so failure
// also uses what an earlier handshake has found.
func (cl *Client) classifyFailure(addr string, err error) error {
	err = classify(err)
	cl.mu.Lock()
	defer cl.mu.Unlock()
	if cl.blackHoles[addr] && errors.Is(err, ErrUnreachable) {
		return fmt.Errorf("%w: %w", ErrUnreachable, ErrLargePackets)
	}
	return err
}

func (cl *Client) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if cl.cfg.Gate.IsShut() {
		return nil, gossip.ErrCut
	}
	d := net.Dialer{Timeout: Timeout, KeepAlive: 15 * time.Second, Control: hostaddr.PreferStableSource}
	c, err := d.DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	ac := &clientConn{Conn: c, client: cl}
	cl.mu.Lock()
	ok := !cl.closed
	if ok {
		cl.conns[ac] = struct{}{}
	}
	cl.mu.Unlock()
	if !ok || !cl.cfg.Gate.Add(c) {
		ac.Close()
		return nil, net.ErrClosed
	}
	return ac, nil
}

type clientConn struct {
	net.Conn
	client *Client
}

func (c *clientConn) Close() error {
	c.client.cfg.Gate.Forget(c.Conn)
	c.client.mu.Lock()
	delete(c.client.conns, c)
	c.client.mu.Unlock()
	return c.Conn.Close()
}

package rpc

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"time"
)

// greetingTimeout is how long a member may take to send its first bytes on a new connection. A caller that
// cannot wait tries another member meanwhile.
const greetingTimeout = 5 * time.Second

// ErrFull says that a member already serves its maximum number of proxy nodes.
var ErrFull = errors.New("bootstrap: the member accepts no more proxy nodes")

// An EtcdConn is a connection to the member of another node, for etcd's protocol.
type EtcdConn struct {
	net.Conn
	To      netip.AddrPort
	Cluster uint64 // etcd's ID of the member's cluster; 0 if the member did not send it

	Fallback bool // it was made at another address of the member than To; see [ClientConfig]
}

// etcdStream is the TLS connection, with the member's greeting already read.
type etcdStream struct {
	net.Conn
	r   *bufio.Reader
	raw net.Conn
}

func (c *etcdStream) Read(p []byte) (int, error) { return c.r.Read(p) }

// Close sends no TLS close alert: sending one would block if the member hangs.
func (c *etcdStream) Close() error { return c.raw.Close() }

// The greeting is a SETTINGS frame of HTTP/2 with three settings from the experimental range. A gRPC
// client that does not know these settings ignores them, so the connection still carries plain gRPC.
const (
	greetingHead = "\x00\x00\x12\x04\x00\x00\x00\x00\x00" + "\xf0\xc1" // the bytes before the first setting's value
	greetingSize = 27
)

// Greet sends a member's first message on a connection of [ServerConfig.Etcd]. It names the member's cluster by etcd's
// ID. If full is set, the message refuses the other node, and the caller of Greet must close the connection.
func Greet(c net.Conn, cluster uint64, full bool) error {
	b := binary.BigEndian.AppendUint32([]byte(greetingHead), uint32(cluster>>32))
	b = binary.BigEndian.AppendUint32(append(b, 0xf0, 0xc2), uint32(cluster))
	b = append(b, 0xf0, 0xc3, 0, 0, 0, 0)
	if full {
		b[greetingSize-1] = 1
	}
	_, err := c.Write(b)
	return err
}

// readGreeting waits for the member's first bytes. If they are a greeting, it consumes the greeting from r.
func readGreeting(r *bufio.Reader) (cluster uint64, err error) {
	for n := 1; n <= len(greetingHead); n++ { // stop at the first mismatch: more bytes may never come
		if b, err := r.Peek(n); err != nil || b[n-1] != greetingHead[n-1] {
			return 0, err
		}
	}
	var b [greetingSize]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		return 0, err
	}
	if b[greetingSize-1] != 0 {
		return 0, ErrFull
	}
	return uint64(binary.BigEndian.Uint32(b[11:]))<<32 | uint64(binary.BigEndian.Uint32(b[17:])), nil
}

// Etcd connects to the member of the node whose cluster RPC is at addr. The member sends the first bytes, and does
// so only while it knows a leader. So a successful connection proves that the member serves. Etcd fails for a member
// that is starting, cut off or stopped. The error for a member with too many proxy nodes wraps [ErrFull]. If accepted
// is not nil, Etcd calls it as soon as the TCP connection is established. The handshake begins when that call returns.
func (cl *Client) Etcd(ctx context.Context, addr netip.AddrPort, accepted func()) (*EtcdConn, error) {
	ctx, cancel := context.WithTimeout(ctx, greetingTimeout)
	defer cancel()
	chosen := cl.chooseAddr(ctx, addr)
	raw, err := cl.dial(ctx, "tcp", chosen.String())
	if err != nil {
		return nil, fmt.Errorf("connect to the member at %s: %w", addr, classify(err))
	}
	if accepted != nil {
		accepted()
	}
	if ctx.Err() != nil {
		raw.Close()
		return nil, fmt.Errorf("connect to the member at %s: %w", addr, classify(context.Cause(ctx)))
	}
	stop := context.AfterFunc(ctx, func() { raw.Close() })
	t := tls.Client(raw, cl.tlsConfig(EtcdProto))
	s := &etcdStream{Conn: t, r: bufio.NewReaderSize(t, 2*greetingSize), raw: raw} // larger reads bypass the buffer
	c := &EtcdConn{Conn: s, To: addr, Fallback: chosen != addr}
	if c.Cluster, err = readGreeting(s.r); err == nil && !stop() {
		err = context.Cause(ctx)
	}
	if err != nil {
		raw.Close()
		if errors.Is(err, ErrFull) {
			return nil, fmt.Errorf("connect to the member at %s: %w", addr, err)
		}
		return nil, fmt.Errorf("connect to the member at %s: %w", addr, classify(err))
	}
	setUserTimeout(raw)
	return c, nil
}

package bootstrap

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
	"strings"
	"time"
)

// etcdWait is how long a member may take to speak on a new connection. A caller in a hurry
// tries another member meanwhile.
const etcdWait = 5 * time.Second

// ErrFull says that a member has as many guests as it takes.
var ErrFull = errors.New("bootstrap: the member takes no more nodes")

// An EtcdConn is a connection to the member of another node, for etcd's protocol.
type EtcdConn struct {
	net.Conn
	To      netip.AddrPort
	Cluster uint64 // etcd's ID of the member's cluster; 0 if it has not said it
}

// etcdStream is the TLS connection behind the greeting.
type etcdStream struct {
	net.Conn
	r   *bufio.Reader
	raw net.Conn
}

func (c *etcdStream) Read(p []byte) (int, error) { return c.r.Read(p) }

// Close sends no TLS close alert: a member that hangs would block it.
func (c *etcdStream) Close() error { return c.raw.Close() }

// The greeting is a SETTINGS frame of HTTP/2 with three settings from the experimental range. A gRPC
// client that knows nothing of it ignores them, so what follows ALPN is still plain gRPC.
const (
	greetingHead = "\x00\x00\x12\x04\x00\x00\x00\x00\x00" + "\xf0\xc1" // up to the first value
	greetingSize = 27
)

// Greet sends a member's first message on a connection of [RPCConfig.Etcd]. It names the
// member's cluster by etcd's ID. With full it refuses the caller, and the connection is to be
// closed.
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

// readGreeting waits until the member speaks, and takes its greeting out of r if it sent one.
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

// Etcd connects to the member of the node whose cluster RPC is at addr. A member speaks first, and
// only while it knows a leader. So the connection proves that this member serves. Etcd fails for a
// member that is starting, cut off, stopped or of an older version. The error for a member with
// too many guests wraps [ErrFull]. Etcd calls accepted, unless that is nil, when the machine has taken
// the TCP connection.
func (a *Asker) Etcd(ctx context.Context, addr netip.AddrPort, accepted func()) (*EtcdConn, error) {
	ctx, cancel := context.WithTimeout(ctx, etcdWait)
	defer cancel()
	raw, err := a.dial(ctx, "tcp", addr.String())
	if err != nil {
		return nil, fmt.Errorf("connect to the member at %s: %w", addr, classify(err))
	}
	if accepted != nil {
		accepted()
	}
	stop := context.AfterFunc(ctx, func() { raw.Close() })
	conf := a.cfg.TLS.Clone()
	conf.MinVersion, conf.NextProtos = tls.VersionTLS13, []string{EtcdProto}
	t := tls.Client(raw, conf)
	s := &etcdStream{Conn: t, r: bufio.NewReaderSize(t, 2*greetingSize), raw: raw} // larger reads bypass the buffer
	c := &EtcdConn{Conn: s, To: addr}
	if c.Cluster, err = readGreeting(s.r); err == nil && !stop() {
		err = context.Cause(ctx)
	}
	if err != nil {
		raw.Close()
		if errors.Is(err, ErrFull) {
			return nil, fmt.Errorf("connect to the member at %s: %w", addr, err)
		}
		if strings.Contains(err.Error(), "no application protocol") { // crypto/tls has no type for it
			return nil, fmt.Errorf("connect to the member at %s: %w: it serves no other nodes", addr, ErrVersion)
		}
		return nil, fmt.Errorf("connect to the member at %s: %w", addr, classify(err))
	}
	boundSilence(raw)
	return c, nil
}

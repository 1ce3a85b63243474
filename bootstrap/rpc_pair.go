package bootstrap

import (
	"bytes"
	"errors"
	"io"
	"net"
)

// pairByte begins a connection for pairing. TLS begins with byte 22, so such a connection never reaches
// the cluster's TLS, which stays as strict as it is.
const pairByte = 'q'

var errPaired = errors.New("the connection was for pairing")

// pairListener hands connections that begin with pairByte to pair.
type pairListener struct {
	net.Listener
	pair func(net.Conn)
}

func (l pairListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &pairConn{Conn: c, pair: l.pair}, nil
}

// A pairConn looks at the first byte in the first Read. That runs on the goroutine which the server has
// for the connection, so pairing has the limits of any stranger, and Close waits for it.
type pairConn struct {
	net.Conn
	pair func(net.Conn) // nil once the first byte was read
}

func (c *pairConn) Read(p []byte) (int, error) {
	if c.pair == nil || len(p) == 0 {
		return c.Conn.Read(p)
	}
	n, err := c.Conn.Read(p)
	if n == 0 {
		return 0, err
	}
	pair := c.pair
	c.pair = nil
	if p[0] != pairByte {
		return n, err
	}
	pair(&begunConn{Conn: c.Conn, r: io.MultiReader(bytes.NewReader(p[:n]), c.Conn)})
	return 0, errPaired
}

// A begunConn gives the bytes again that were read already.
type begunConn struct {
	net.Conn
	r io.Reader
}

func (c *begunConn) Read(p []byte) (int, error) { return c.r.Read(p) }

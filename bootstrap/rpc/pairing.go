package rpc

import (
	"bytes"
	"errors"
	"io"
	"net"
)

// pairByte is the first byte of a connection for pairing. TLS begins with byte 22, so a pairing connection never
// reaches the cluster's TLS server. Pairing therefore needs no weaker TLS settings there.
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

// A pairConn checks the first byte during the first Read. That Read runs on the server's goroutine for this connection.
// So pairing has the same limits as any unauthenticated caller, and Server.Close waits for it.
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
	pair(&replayConn{Conn: c.Conn, r: io.MultiReader(bytes.NewReader(p[:n]), c.Conn)})
	return 0, errPaired
}

// A replayConn first replays the bytes that were already read from the connection.
type replayConn struct {
	net.Conn
	r io.Reader
}

func (c *replayConn) Read(p []byte) (int, error) { return c.r.Read(p) }

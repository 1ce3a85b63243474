package bootstrap

import (
	"net"

	"github.com/quorate/quorate/internal/places"
)

// capListener accepts only so many connections at a time, and only so many of
// them from one address. What is too much is closed at once.
type capListener struct {
	net.Listener
	gate   *Gate
	places places.Places
}

func newCapListener(l net.Listener, gate *Gate) *capListener {
	return &capListener{Listener: l, gate: gate, places: places.Places{Total: rpcConns, PerHost: rpcPerHost}}
}

func (l *capListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if leave, ok := l.places.Take(c); ok {
			if l.gate.Add(c) {
				return &capConn{Conn: c, gate: l.gate, leave: leave}, nil
			}
			leave()
		}
		c.Close()
	}
}

type capConn struct {
	net.Conn
	gate  *Gate
	leave func()
}

func (c *capConn) Close() error {
	c.gate.Forget(c.Conn)
	c.leave()
	return c.Conn.Close()
}

package listen

import (
	"crypto/tls"
	"maps"
	"net"
	"slices"
	"sync"
)

// TLS is a TLS listener whose configuration can be replaced while it accepts connections. Its server
// must call Forget for each connection that has ended.
type TLS struct {
	net.Listener

	mu     sync.Mutex
	config *tls.Config
	open   map[net.Conn]net.Conn // each accepted connection, with the connection below it
}

// NewTLS returns a listener that speaks TLS on the connections of l.
func NewTLS(l net.Listener, c *tls.Config) *TLS {
	return &TLS{Listener: l, config: c, open: map[net.Conn]net.Conn{}}
}

// Accept returns a *tls.Conn.
func (l *TLS) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	c := tls.Server(raw, l.config)
	l.open[c] = raw
	return c, nil
}

// Forget drops the record of a connection that has ended.
func (l *TLS) Forget(c net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.open, c)
}

// Replace makes c the configuration of all later connections. With cut, it closes all earlier ones,
// including those that are in their handshake. c must not be a clone of a configuration that has served:
// a clone has the same keys for session tickets, so an old caller could resume its session.
func (l *TLS) Replace(c *tls.Config, cut bool) {
	l.mu.Lock()
	l.config = c
	earlier := slices.Collect(maps.Values(l.open))
	l.mu.Unlock()
	if cut {
		for _, raw := range earlier {
			raw.Close() // TLS's own Close would wait for a caller that does not read
		}
	}
}

package listen

import (
	"context"
	"net"
)

// WithContext returns a listener whose connections are closed when ctx is done. Each gRPC server needs one: its Stop
// waits two minutes for a connection that stalls in the handshake.
func WithContext(ctx context.Context, l net.Listener) net.Listener { return contextListener{l, ctx} }

type contextListener struct {
	net.Listener
	ctx context.Context
}

func (l contextListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &contextConn{c, context.AfterFunc(l.ctx, func() { c.Close() })}, nil
}

type contextConn struct {
	net.Conn
	stop func() bool
}

func (c *contextConn) Close() error {
	c.stop()
	return c.Conn.Close()
}

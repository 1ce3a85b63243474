package listen

import (
	"context"
	"net"
)

// WithContext returns a listener whose connections are closed when ctx is done. Each gRPC server needs one: its Stop waits
// two minutes for a connection that stalls in the handshake.
func Until(ctx context.Context, l net.Listener) net.Listener { return untilListener{l, ctx} }

type untilListener struct {
	net.Listener
	ctx context.Context
}

func (l untilListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &untilConn{c, context.AfterFunc(l.ctx, func() { c.Close() })}, nil
}

type untilConn struct {
	net.Conn
	forget func() bool
}

func (c *untilConn) Close() error {
	c.forget()
	return c.Conn.Close()
}

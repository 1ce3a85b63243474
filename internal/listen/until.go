package listen

import (
	"context"
	"net"
)

// Until returns a listener whose connections are closed when ctx ends. Each gRPC server needs one:
// its Stop does not close a connection that is silent in the handshake, but waits two minutes for it.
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

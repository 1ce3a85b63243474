package listen

import (
	"context"
	"net"
)

// Handoff is a listener for connections that were accepted elsewhere.
type Handoff struct {
	addr   net.Addr
	first  chan net.Conn
	conns  chan net.Conn
	ctx    context.Context
	cancel context.CancelFunc
}

// NewHandoff returns a listener that is open until it is closed or ctx is done. Accept returns the connections in
// first before any others, even after that, so that the server closes them.
func NewHandoff(ctx context.Context, addr net.Addr, first ...net.Conn) *Handoff {
	l := &Handoff{addr: addr, first: make(chan net.Conn, len(first)), conns: make(chan net.Conn)}
	l.ctx, l.cancel = context.WithCancel(ctx)
	for _, c := range first {
		l.first <- c
	}
	close(l.first)
	return l
}

// Deliver blocks until Accept returns c. It reports false, and leaves c open, if the listener closes first.
func (l *Handoff) Deliver(c net.Conn) bool {
	select {
	case l.conns <- c:
		return true
	case <-l.ctx.Done():
		return false
	}
}

func (l *Handoff) Accept() (net.Conn, error) {
	if c, ok := <-l.first; ok {
		return c, nil
	}
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

func (l *Handoff) Addr() net.Addr { return l.addr }

func (l *Handoff) Close() error {
	l.cancel()
	return nil
}

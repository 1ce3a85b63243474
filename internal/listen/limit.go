package listen

import (
	"net"
	"sync"
)

// Limit returns a listener that has at most n connections open. Further ones wait in the kernel's
// backlog, so that a flood costs no memory here. Accept stops waiting when done is closed.
func Limit(l net.Listener, n int, done <-chan struct{}) net.Listener {
	return &limitListener{Listener: l, permits: make(chan struct{}, n), done: done}
}

type limitListener struct {
	net.Listener
	permits chan struct{}
	done    <-chan struct{}
}

func (l *limitListener) Accept() (net.Conn, error) {
	select {
	case l.permits <- struct{}{}:
	case <-l.done:
		return nil, net.ErrClosed
	}
	c, err := l.Listener.Accept()
	if err != nil {
		<-l.permits
		return nil, err
	}
	return &limitConn{Conn: c, release: sync.OnceFunc(func() { <-l.permits })}, nil
}

type limitConn struct {
	net.Conn
	release func()
}

func (c *limitConn) Close() error {
	defer c.release()
	return c.Conn.Close()
}

// Unwrap returns the connection below one that a listener of [Limit] has accepted.
func Unwrap(c net.Conn) net.Conn {
	if l, ok := c.(*limitConn); ok {
		return l.Conn
	}
	return c
}

package rpc

import (
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/osdep"
)

const (
	// permitTimeout is how long a new connection waits for a permit (see handshakeLimiter). When a member dies,
	// hundreds of its proxy nodes connect to other members at once, and behind NAT they all come from one address. A
	// refused proxy node would retry with ever longer pauses.
	permitTimeout = time.Second
	// maxBacklog is the maximum number of waiting connections. One address may use half of that.
	maxBacklog = 2048
)

var errNoPermit = errors.New("too many pending TLS handshakes")

// handshakeLimiter limits the connections whose callers have not shown a certificate yet, in total and for each
// address. Each such connection needs a permit. Further connections wait in order of arrival, and cost no processor
// time meanwhile. If too many wait, a new one is closed at once.
type handshakeLimiter struct {
	net.Listener
	gate    *gossip.Gate
	backlog listen.Capacity // connections that hold or wait for a permit
	all     chan struct{}   // has one value for each permit in use

	mu    sync.Mutex
	hosts map[netip.Addr]*hostPermits
}

// hostPermits are the permits of one address.
type hostPermits struct {
	taken chan struct{}
	users int // connections that hold or wait for a permit
}

func newHandshakeLimiter(l net.Listener, gate *gossip.Gate) *handshakeLimiter {
	waiting := maxBacklog
	if files, ok := osdep.FileLimit(); ok { // leave enough file descriptors for the member
		waiting = int(min(files/8, maxBacklog))
	}
	return &handshakeLimiter{
		Listener: l, gate: gate, backlog: listen.Capacity{Total: maxConns + waiting, PerHost: maxConnsPerHost + waiting/2},
		all: make(chan struct{}, maxConns), hosts: map[netip.Addr]*hostPermits{},
	}
}

func (l *handshakeLimiter) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if leave, ok := l.backlog.Take(c); ok {
			if l.gate.Add(c) {
				return &limitedConn{Conn: c, l: l, released: make(chan struct{}), leaveBacklog: leave}, nil
			}
			leave()
		}
		c.Close()
	}
}

// acquire waits for a permit, for at most permitTimeout or until cancel is closed.
func (l *handshakeLimiter) acquire(host netip.Addr, cancel <-chan struct{}) (free func(), ok bool) {
	h := l.addUsers(host, 1)
	t := time.NewTimer(permitTimeout)
	defer t.Stop()
	enter := func(permits chan<- struct{}) bool {
		select {
		case permits <- struct{}{}:
			return true
		case <-t.C:
		case <-cancel:
		}
		return false
	}
	if enter(h.taken) { // the address's limit first, so that one address cannot fill the queue for l.all
		if enter(l.all) {
			return func() { <-l.all; <-h.taken; l.addUsers(host, -1) }, true
		}
		<-h.taken
	}
	l.addUsers(host, -1)
	return nil, false
}

// addUsers adds n to the number of connections that hold or wait for a permit of this address. It returns the address's
// permits.
func (l *handshakeLimiter) addUsers(host netip.Addr, n int) *hostPermits {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.hosts[host]
	if h == nil {
		h = &hostPermits{taken: make(chan struct{}, maxConnsPerHost)}
		l.hosts[host] = h
	}
	h.users += n
	if h.users == 0 {
		delete(l.hosts, host)
	}
	return h
}

// limitedConn waits for its permit in the first Read, which is on the connection's own goroutine.
type limitedConn struct {
	net.Conn
	l            *handshakeLimiter
	leaveBacklog func()

	acquireOnce sync.Once
	free        func() // releases the permit; nil if the connection got none
	releaseOnce sync.Once
	released    chan struct{}
	records     recordBatch
}

func (c *limitedConn) Write(p []byte) (int, error) { return c.records.write(c.Conn, p) }

func (c *limitedConn) Read(p []byte) (int, error) {
	c.acquireOnce.Do(func() {
		var host netip.Addr
		if a, ok := c.RemoteAddr().(*net.TCPAddr); ok {
			host = a.AddrPort().Addr().Unmap()
		}
		c.free, _ = c.l.acquire(host, c.released)
	})
	if c.free == nil {
		return 0, errNoPermit
	}
	return c.Conn.Read(p)
}

// release gives up the connection's permit, or its wait for one. It may be called again.
func (c *limitedConn) release() {
	c.releaseOnce.Do(func() {
		close(c.released)
		c.acquireOnce.Do(func() {}) // waits until a blocked Read has stopped waiting
		if c.free != nil {
			c.free()
		}
		c.leaveBacklog()
	})
}

func (c *limitedConn) Close() error {
	c.l.gate.Forget(c.Conn)
	c.release()
	return c.Conn.Close()
}

package bootstrap

import (
	"errors"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/quorate/quorate/internal/listen"
)

const (
	// placeWait is how long a new connection waits for a place (see capListener). When a member
	// dies, hundreds of its guests connect to other members at once, and behind NAT they all come
	// from one address. A refused guest would retry with ever longer pauses.
	placeWait = time.Second
	// lobbyMost is the maximum number of waiting connections. One address may use half of that.
	lobbyMost = 2048
)

var errNoPlace = errors.New("too many callers have not shown a certificate yet")

// capListener limits the connections whose callers have not shown a certificate yet, in total and
// for each address. Each such connection needs a place, like a token of a semaphore. Further
// connections wait in order of arrival, and cost no processor time meanwhile. If too many wait, a
// new one is closed at once.
type capListener struct {
	net.Listener
	gate  *Gate
	lobby listen.Capacity // connections that wait for a place or have one
	all   chan struct{}   // has a value for each place that is taken

	mu    sync.Mutex
	hosts map[netip.Addr]*hostPlaces
}

// hostPlaces are the places of one address.
type hostPlaces struct {
	taken chan struct{}
	users int // connections that wait for a place or have one
}

func newCapListener(l net.Listener, gate *Gate) *capListener {
	waiting := lobbyMost
	var files syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files) == nil { // leave enough file descriptors for the member
		waiting = int(min(files.Cur/8, lobbyMost))
	}
	return &capListener{
		Listener: l, gate: gate, lobby: listen.Capacity{Total: rpcConns + waiting, PerHost: rpcPerHost + waiting/2},
		all: make(chan struct{}, rpcConns), hosts: map[netip.Addr]*hostPlaces{},
	}
}

func (l *capListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if leave, ok := l.lobby.Take(c); ok {
			if l.gate.Add(c) {
				return &capConn{Conn: c, l: l, left: make(chan struct{}), leaveLobby: leave}, nil
			}
			leave()
		}
		c.Close()
	}
}

// take waits for a place, for placeWait at most or until cancel is closed.
func (l *capListener) take(host netip.Addr, cancel <-chan struct{}) (free func(), ok bool) {
	h := l.count(host, 1)
	t := time.NewTimer(placeWait)
	defer t.Stop()
	enter := func(places chan<- struct{}) bool {
		select {
		case places <- struct{}{}:
			return true
		case <-t.C:
		case <-cancel:
		}
		return false
	}
	if enter(h.taken) { // the address's limit first, so that one address cannot fill the queue for l.all
		if enter(l.all) {
			return func() { <-l.all; <-h.taken; l.count(host, -1) }, true
		}
		<-h.taken
	}
	l.count(host, -1)
	return nil, false
}

// count adds n to the number of connections that hold or wait for a place of this address. It
// returns the address's places.
func (l *capListener) count(host netip.Addr, n int) *hostPlaces {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.hosts[host]
	if h == nil {
		h = &hostPlaces{taken: make(chan struct{}, rpcPerHost)}
		l.hosts[host] = h
	}
	if h.users += n; h.users == 0 {
		delete(l.hosts, host)
	}
	return h
}

// capConn waits for its place in the first Read, which is on the connection's own goroutine.
type capConn struct {
	net.Conn
	l          *capListener
	leaveLobby func()

	placed  sync.Once
	free    func() // frees its place; nil if it got none
	leaving sync.Once
	left    chan struct{}
	records records
}

func (c *capConn) Write(p []byte) (int, error) { return c.records.write(c.Conn, p) }

func (c *capConn) Read(p []byte) (int, error) {
	c.placed.Do(func() {
		var host netip.Addr
		if a, ok := c.RemoteAddr().(*net.TCPAddr); ok {
			host = a.AddrPort().Addr().Unmap()
		}
		c.free, _ = c.l.take(host, c.left)
	})
	if c.free == nil {
		return 0, errNoPlace
	}
	return c.Conn.Read(p)
}

// leave gives up the connection's place, or its wait for one. It may be called again.
func (c *capConn) leave() {
	c.leaving.Do(func() {
		close(c.left)
		c.placed.Do(func() {}) // waits until a blocked Read has stopped waiting
		if c.free != nil {
			c.free()
		}
		c.leaveLobby()
	})
}

func (c *capConn) Close() error {
	c.l.gate.Forget(c.Conn)
	c.leave()
	return c.Conn.Close()
}

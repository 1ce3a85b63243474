package zookeeper

import (
	"bufio"
	"context"
	"errors"
	"net"
	"time"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/zookeeper/internal/tree"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

const (
	maxPacket   = 1<<20 - 1 // as in ZooKeeper
	maxHello    = 256
	helloWithin = 10 * time.Second

	// A connection is not read while so many bytes wait to be sent. Events, and the answers to requests that were
	// read before, can add more. If all connections together then have mostUnsent, that one is closed.
	unsentPause = 1 << 20
	mostUnsent  = 256 << 20
)

// A conn is one connection of a client. Three goroutines serve it: converse reads, send writes, and keep renews
// the session's lease.
type conn struct {
	server *server
	sock   net.Conn
	token  int64 // names the connection in the log

	heard    chan struct{} // the client has sent a packet
	sendable chan struct{} // there may be something to send
	readable chan struct{} // there may be room for another request
	welcomed chan struct{} // is closed when the connection has its session
	over     chan struct{} // is closed by hangUp
	flushed  chan struct{} // is closed when nothing more is sent

	// The server's lock guards the rest.
	hello   wire.Hello
	timeout time.Duration // does not change after the welcome
	session *tree.Session // nil before the welcome, and does not change after it
	lease   lease
	line    line
	out     wire.Writer // packets that are not sent yet
	held    bool        // a request has arrived, and waits for room
	closing bool
	watched map[string]struct{} // the paths on which it has watches
}

// converse reads from a client until the connection ends.
func (s *server) converse(sock net.Conn) {
	defer sock.Close()
	defer context.AfterFunc(s.life, func() { sock.Close() })()
	from := bufio.NewReaderSize(sock, 16<<10)
	sock.SetDeadline(time.Now().Add(helloWithin))
	if first, err := from.Peek(4); err != nil {
		return
	} else if first[0] != 0 { // no packet is that long
		sock.Write([]byte(s.answerWord(string(first), sock.LocalAddr())))
		return
	}
	packet, err := wire.ReadPacket(from, maxHello)
	r := wire.Read(packet)
	hello := r.Hello()
	if err != nil || r.Bad() {
		return
	}
	sock.SetDeadline(time.Time{})

	c := &conn{
		server: s, sock: sock, token: randomID(),
		heard: make(chan struct{}, 1), sendable: make(chan struct{}, 1), readable: make(chan struct{}, 1),
		welcomed: make(chan struct{}), over: make(chan struct{}), flushed: make(chan struct{}),
	}
	welcomeWithin := mostTimeout
	if hello.Session != 0 {
		welcomeWithin = moveWithin
	}
	if err := c.greet(hello); err != nil {
		s.warn("the ZooKeeper port cannot open sessions", "why", err)
		return
	}
	defer c.drop()
	s.spawn(c.send)
	s.spawn(func() { c.keep(welcomeWithin) })
	for c.receive(from) {
	}
}

// receive reads one request, and reports whether to go on.
func (c *conn) receive(from *bufio.Reader) bool {
	s := c.server
	packet, err := wire.ReadPacket(from, maxPacket)
	if errors.Is(err, wire.ErrTooLong) {
		s.warn("the ZooKeeper port has closed a connection, as ZooKeeper does: store less in a znode, or split the multi", "from", c.sock.RemoteAddr().String(), "why", err)
	}
	r := wire.Read(packet)
	xid, op := r.Int32(), wire.Op(r.Int32())
	if err != nil || r.Bad() {
		return false
	}
	wait.Poke(c.heard)
	req := c.newRequest(xid, op, r.Rest())
	for {
		held := false
		s.locked(func() {
			held = !c.closing && (len(c.out) > unsentPause || c.line.full() && op != wire.Ping)
			if c.held = held; !held && !c.closing {
				c.take(req, op == wire.Ping)
			}
		})
		if !held {
			return true
		}
		wait.Poke(c.sendable)
		select {
		case <-c.readable:
		case <-c.over:
		case <-s.life.Done():
			return false
		}
	}
}

// send writes what is in the buffer, but only while the lease covers it.
func (c *conn) send() {
	defer close(c.flushed)
	defer c.drop()
	s := c.server
	var sending wire.Writer
	defer s.locked(func() {
		c.hangUp()
		s.unsent -= len(sending) + len(c.out)
		c.out = nil
	})
	for last := false; !last; {
		select {
		case <-c.sendable:
		case <-c.over:
		}
		var timeout time.Duration
		s.locked(func() {
			s.unsent -= len(sending)
			if sending = sending[:0]; cap(sending) > 64<<10 {
				sending = nil
			}
			last, timeout = c.closing, c.timeout
			if c.maySend() {
				sending, c.out = c.out, sending
			} else if c.held && len(c.out) > unsentPause { // the client is not silent; it is we who do not read
				wait.Poke(c.heard)
			}
		})
		if len(sending) == 0 {
			continue
		}
		wait.Poke(c.readable)
		c.sock.SetWriteDeadline(time.Now().Add(timeout))
		if _, err := c.sock.Write(sending); err != nil {
			return
		}
		if cap(sending) > 64<<10 {
			wait.Poke(c.sendable) // the next round frees it
		}
	}
}

// maySend reports whether a packet could not make the client outlive its lease. The news that the session is
// over needs no lease.
func (c *conn) maySend() bool {
	s := c.server
	over := c.session == nil || s.tree.Session(c.session.ID) == nil
	return s.life.Err() == nil && (over || c.lease.covers(time.Now(), c.timeout))
}

// push takes the buffer to which the caller has appended a packet.
func (c *conn) push(out wire.Writer) {
	if c.closing {
		return
	}
	s := c.server
	s.unsent += len(out) - len(c.out)
	s.sent++
	if c.out = out; len(out) > unsentPause && s.unsent > mostUnsent {
		s.warn("the ZooKeeper port has closed a connection whose client does not read its answers", "from", c.sock.RemoteAddr().String())
		s.unsent, c.out = s.unsent-len(out), nil
		c.hangUp()
	}
	wait.Poke(c.sendable)
}

// hangUp ends the connection after a last try to send its buffer. The session stays.
func (c *conn) hangUp() {
	if c.closing {
		return
	}
	c.closing = true
	close(c.over)
	delete(c.server.conns, c.token)
	c.server.watches.forget(c)
}

// drop ends the connection at once. The caller does not hold the lock.
func (c *conn) drop() {
	c.server.locked(c.hangUp)
	c.sock.Close()
}

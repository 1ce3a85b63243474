package zookeeper

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"time"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/zookeeper/internal/tree"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

const (
	defaultMaxRequest = 1<<20 - 1 // as in ZooKeeper
	maxRequestLimit   = 16 << 20  // the highest MaxRequest

	maxHandshakeBytes = 256
	handshakeTimeout  = 10 * time.Second

	readBuffer        = 16 << 10 // a larger packet is read only with a permit
	maxRetainedBuffer = 32 << 10 // a larger buffer for responses is freed when it is sent
	writeBytes        = 64 << 10 // the size of one write, so that a slow reader is seen to make progress
	maxPings          = 512      // pings that may bypass the wait queue while a socket write makes no progress
)

// A conn is one client connection. Three goroutines serve it: readLoop, writeLoop and renewLoop.
type conn struct {
	server *server
	sock   net.Conn
	token  int64           // names the connection in the log
	ctx    context.Context // cancelled by shutdown, or with the server
	cancel context.CancelFunc

	renewable   chan struct{} // a renewal may be due
	sendable    chan struct{} // there may be something to send
	readable    chan struct{} // there may be space for another request
	established chan struct{} // is closed when the connection has its session
	flushed     chan struct{} // is closed when nothing more is sent

	// The server's lock guards the rest.
	hello        wire.Handshake
	timeout      time.Duration // constant after the handshake
	session      *tree.Session // nil before the handshake, and constant after it
	lease        lease
	lastActive   time.Time
	needsRenewal bool // no renewal has started since lastActive

	waitQueue     waitQueue
	readPaused    bool // a request has arrived, and waits for space
	closing       bool
	sessionClosed bool // by the client

	out          wire.Writer // packets that writeLoop has not taken yet
	sending      int         // bytes that writeLoop has taken, until it has written all of them
	writingSince time.Time   // zero unless writeLoop is in a write
	pings        int         // answered since then
	unsent       int         // its part of memory.unsent
	starved      bool        // it is in memory.starved
	discarded    bool        // it has no part of memory.unsent any more

	watched        map[string]struct{} // the paths on which it has watches
	watchCount     int
	received, sent int64 // packets
}

// readLoop reads from a client until the connection ends.
func (s *server) readLoop(sock net.Conn) {
	defer sock.Close()
	defer context.AfterFunc(s.ctx, func() { sock.Close() })()
	from := bufio.NewReaderSize(sock, readBuffer)
	sock.SetDeadline(time.Now().Add(handshakeTimeout))
	if first, err := from.Peek(4); err != nil {
		return
	} else if first[0] != 0 { // no packet is that long
		sock.Write([]byte(s.fourLetterCommand(string(first), sock.LocalAddr())))
		return
	}
	packet, err := wire.ReadPacket(from, maxHandshakeBytes)
	r := wire.NewReader(packet)
	hello := r.ConnectRequest()
	if err != nil || r.Truncated() {
		return
	}
	sock.SetDeadline(time.Time{})

	c := &conn{
		server: s, sock: sock, token: randomID(),
		renewable: make(chan struct{}, 1), sendable: make(chan struct{}, 1), readable: make(chan struct{}, 1),
		established: make(chan struct{}), flushed: make(chan struct{}),
	}
	c.ctx, c.cancel = context.WithCancel(s.ctx)
	defer c.closeNow()
	establishTimeout := defaultMaxSession
	if hello.Session != 0 {
		establishTimeout = moveTimeout
	}
	if err := c.startHandshake(hello); err != nil {
		s.warn("the ZooKeeper port cannot open sessions", "why", err)
		return
	}
	s.spawn(c.writeLoop)
	s.spawn(func() { c.renewLoop(establishTimeout) })
	for c.receive(from) {
	}
}

// receive reads one request, and reports whether to continue. It also continues after shutdown, since a socket that is
// closed with unread bytes may lose the last responses.
func (c *conn) receive(from *bufio.Reader) bool {
	s := c.server
	size, err := wire.ReadLength(from, int(s.MaxRequest))
	if errors.Is(err, wire.ErrTooLong) {
		s.warn("the ZooKeeper port has closed a connection, as ZooKeeper does: "+
			`raise "zookeeper_max_request" in "apps", store less in a znode, or split the multi`, "from", c.sock.RemoteAddr().String(), "why", err)
	}
	if err != nil {
		return false
	}
	var memory permit
	if size > readBuffer {
		ok := c.await(func() bool { return !c.waitQueue.full() })
		if ok {
			memory, ok = c.acquireShared(size)
		}
		if !ok {
			_, err := from.Discard(size)
			return err == nil
		}
	}
	packet := make([]byte, size)
	_, err = io.ReadFull(from, packet)
	r := wire.NewReader(packet)
	xid, op := r.Int32(), wire.Op(r.Int32())
	if err != nil || r.Truncated() {
		memory.free()
		return false
	}
	req := c.newRequest(xid, op, r.Rest())
	req.permit = memory
	if !c.admit(req, op == wire.Ping) {
		req.permit.free()
	}
	return true
}

// admit waits until a request is answered or queued. It reports false if the connection ends first.
func (c *conn) admit(r *request, ping bool) (ok bool) {
	taken := false
	try := func() bool {
		if c.tryFastPath(r, ping) {
			taken = true
		} else if !c.waitQueue.full() && c.tryAcquirePrivate(r) {
			c.enqueue(r)
			taken = true
		}
		return taken || !c.waitQueue.full()
	}
	if ok = c.await(try); ok && !taken { // only the permit is missing
		if r.permit, ok = c.acquireShared(len(r.Body)); ok {
			ok = c.await(func() bool { return try() && taken })
		}
	}
	return ok
}

// await waits, on behalf of a packet that has begun to arrive, until ready returns true. It calls ready under the lock.
// It reports false if the connection ends first.
func (c *conn) await(ready func() bool) (ok bool) {
	for first := true; ; first = false {
		c.server.withLock(func() {
			if first {
				c.markActive()
			}
			ok = !c.closing && ready()
			c.readPaused = !ok
		})
		if ok {
			return true
		}
		select {
		case <-c.readable:
		case <-c.ctx.Done():
			return false
		}
	}
}

// writeLoop writes what is in the buffer, but only while the lease covers it. A client may read as slowly as it likes:
// a write ends with the session, or when others need the memory.
func (c *conn) writeLoop() {
	defer close(c.flushed)
	defer c.closeNow()
	s := c.server
	defer s.withLock(func() {
		c.discard()
		s.resumeStarved()
	})
	var buffer, rest wire.Writer
	for {
		var next []byte
		var last bool
		s.withLock(func() {
			c.onWriteDone()
			if len(rest) == 0 {
				buffer = c.swapBuffers(buffer)
				rest = buffer
			}
			last = c.ctx.Err() != nil
			if len(rest) > 0 && c.maySend() {
				next = rest[:min(len(rest), writeBytes)]
				c.writingSince = time.Now()
			} else if len(rest) > 0 {
				wait.Signal(c.renewable)
			}
		})
		if len(next) > 0 {
			if _, err := c.sock.Write(next); err != nil {
				return
			}
			rest = rest[len(next):]
			continue
		}
		if last {
			return
		}
		select {
		case <-c.sendable:
		case <-c.ctx.Done():
		}
	}
}

func (c *conn) onWriteDone() {
	if c.readPaused && c.sending+len(c.out) >= maxConnUnsent { // the client is not idle; the server has paused reading
		c.markActive()
	}
	if c.pings >= maxPings {
		wait.Signal(c.readable)
	}
	c.writingSince, c.pings = time.Time{}, 0
}

// swapBuffers takes back a buffer that has been written, and returns the next buffer to write.
func (c *conn) swapBuffers(written wire.Writer) (next wire.Writer) {
	c.charge(-len(written))
	c.server.resumeStarved()
	c.advance()
	next, c.out = c.out, written[:0]
	if cap(written) > maxRetainedBuffer {
		c.out = nil
	}
	c.sending = len(next)
	return next
}

// maySend reports whether a packet can be sent without making the client trust its session beyond the lease. A client
// that was refused, or has closed its session, trusts no session. A client whose session has expired learns that when
// it connects again.
func (c *conn) maySend() bool {
	trustsNoSession := c.session == nil || c.sessionClosed
	return c.server.ctx.Err() == nil && (trustsNoSession || c.lease.covers(time.Now(), c.timeout))
}

// push stores out, which is c.out with one more packet appended, and wakes writeLoop.
func (c *conn) push(out wire.Writer) {
	if c.closing {
		return
	}
	c.charge(len(out) - len(c.out))
	c.out = out
	c.sent++
	c.server.sent++
	c.server.evictLargest()
	wait.Signal(c.sendable)
}

// shutdown closes the connection after a last attempt to flush its buffer. The session and its queued writes remain.
func (c *conn) shutdown() {
	if c.closing {
		return
	}
	s := c.server
	c.closing = true
	c.cancel()
	c.sock.SetWriteDeadline(time.Now().Add(c.maxWait()))
	delete(s.conns, c.token)
	s.watches.removeAll(c)
	if len(c.waitQueue.waiting) > 0 {
		s.memory.orphans = append(s.memory.orphans, c)
	}
}

// closeNow closes the connection without flushing. The caller must not hold the lock.
func (c *conn) closeNow() {
	c.server.withLock(c.shutdown)
	c.sock.Close()
}

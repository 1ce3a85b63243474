package zookeeper

import (
	"time"

	"github.com/quorate/quorate/internal/bounds"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

// The memory for requests and the memory for responses are each bounded for the whole port. Each connection also has a
// small private budget, so clients with small requests continue while others have used up the shared memory. A
// connection that needs more must wait. Its requests then stay in the socket, or in its wait queue.
const (
	privateRequestBytes      = 32 << 10 // the private budget of one connection, in bytes
	totalPrivateRequestBytes = 32 << 20 // the private budgets of all connections; a wait queue can outlast its connection
	sharedRequestBytes       = 64 << 20
	requestOverhead          = 128 // what a request takes beside its packet

	privateResponseBytes = 16 << 10
	maxConnUnsent        = 1 << 20 // no further request of a connection is answered while it has so much to send
	sharedResponseBytes  = 64 << 20
	maxReserved          = 16 << 20 // the part of sharedResponseBytes for requests behind writes, which may wait long; past it they go one by one

	// maxUnsent bounds events, which cannot wait and must not be dropped. Past it, the connection with the most unsent
	// bytes is closed. Its client sets its watches again.
	maxUnsent = 128 << 20
)

// memory is what the connections of a server hold.
type memory struct {
	private, shared bounds.Budget // for requests
	waiters         int           // connections that wait for shared

	unsent   int     // bytes of responses and events: in buffers, or reserved
	reserved int     // the reserved part of unsent
	starved  []*conn // connections that wait until unsent is below sharedResponseBytes, in order
	orphans  []*conn // connections that have ended, and still have queued requests
}

// A permit is the memory of one request. The zero value is none.
type permit struct {
	budget *bounds.Budget
	bytes  int64
}

func (p *permit) free() {
	if p.budget != nil {
		p.budget.Release(p.bytes)
		p.budget = nil
	}
}

// acquireShared waits for shared memory for a packet of that size. It fails if the connection ends first.
func (c *conn) acquireShared(size int) (_ permit, ok bool) {
	s := c.server
	s.withLock(func() {
		c.readPaused = true
		s.memory.waiters++
	})
	defer s.withLock(func() {
		c.readPaused = false
		s.memory.waiters--
	})
	p := permit{&s.memory.shared, int64(size + requestOverhead)}
	if p.budget.Acquire(c.ctx, p.bytes, sharedRequestBytes) != nil {
		return permit{}, false
	}
	return p, true
}

// tryAcquirePrivate reports whether a request has a permit, or has got one without waiting.
func (c *conn) tryAcquirePrivate(r *request) bool {
	own := &c.server.memory.private
	bytes := int64(len(r.Body) + requestOverhead)
	if r.permit.budget == nil && c.waitQueue.bytes+bytes <= privateRequestBytes && own.TryAcquire(bytes, totalPrivateRequestBytes) {
		r.permit = permit{own, bytes}
	}
	return r.permit.budget != nil
}

// freeOrphans frees the queued requests of ended connections, once those requests can have no effect.
func (s *server) freeOrphans() {
	kept := s.memory.orphans[:0]
	for _, c := range s.memory.orphans {
		c.advance() // its requests no longer wait for space
		for len(c.waitQueue.waiting) > 0 && (c.session == nil || !c.hasSession()) {
			c.pop()
		}
		if len(c.waitQueue.waiting) > 0 {
			kept = append(kept, c)
		}
	}
	clear(s.memory.orphans[len(kept):])
	s.memory.orphans = kept
}

// mayRespond reports whether there is space for the response to a request. The last admitted response may exceed the
// bound, so that a response of any size is sent eventually.
func (c *conn) mayRespond(r *request) bool {
	m := &c.server.memory
	switch {
	case c.closing: // its responses are dropped
		return true
	case c.unsent >= maxConnUnsent: // writeLoop calls advance again after its write
		return false
	case m.unsent < sharedResponseBytes || c.unsent+c.estimateResponse(r) <= privateResponseBytes:
		return true
	}
	if !c.starved {
		c.starved, m.starved = true, append(m.starved, c)
	}
	return false
}

// reserve sets memory aside for the response to a queued request, and reports whether it could. That response cannot
// wait once a write behind it is in flight.
func (c *conn) reserve(r *request) bool {
	m := &c.server.memory
	if (c.waitQueue.admitted > 0 && m.reserved >= maxReserved) || !c.mayRespond(r) {
		return false
	}
	r.reserved = c.estimateResponse(r)
	m.reserved += r.reserved
	c.charge(r.reserved)
	return true
}

// estimateResponse estimates the response to a request by the current tree, and by the writes queued before it. It is
// too low for a long multi, or if another client makes a znode larger meanwhile; maxUnsent covers that.
func (c *conn) estimateResponse(r *request) int {
	const statBytes = 96 // with the head of a response
	switch r.Op {
	case wire.GetData, wire.GetChildren, wire.GetChildren2, wire.GetACL:
		return statBytes + c.znodeBytes(r.Op, wire.NewReader(r.Body).Text())
	case wire.MultiRead:
		parts, sum := wire.NewReader(r.Body), statBytes
		for op, more := parts.Part(); more && sum <= maxMultiReadBytes; op, more = parts.Part() {
			sum += statBytes + c.znodeBytes(op, parts.Text())
			parts.Bool()
		}
		return sum
	case wire.GetEphemerals:
		return statBytes + textBytes(c.session.Ephemerals())
	case wire.SetWatches, wire.SetWatches2: // the events that the client has missed
		return statBytes + 2*len(r.Body)
	}
	return statBytes + min(len(r.Body), 1<<10) // a path
}

func (c *conn) znodeBytes(op wire.Op, path string) int {
	switch n := c.server.tree.At(path); {
	case n == nil:
		return c.waitQueue.largest
	case op == wire.GetData:
		return max(len(n.Data()), c.waitQueue.largest)
	case op == wire.GetACL:
		return max(len(wire.Writer{}.Grants(n.ACL().Grants())), c.waitQueue.largest)
	default:
		return textBytes(n.Children())
	}
}

func textBytes(list []string) (sum int) {
	for _, text := range list {
		sum += 4 + len(text)
	}
	return sum
}

// charge adds bytes, which may be negative, to what the connection has to send.
func (c *conn) charge(bytes int) {
	if !c.discarded {
		c.unsent += bytes
		c.server.memory.unsent += bytes
	}
}

// discard ends a connection without sending what it has.
func (c *conn) discard() {
	c.shutdown()
	c.charge(-c.unsent)
	c.out, c.discarded = nil, true
	c.sock.SetWriteDeadline(time.Now()) // writeLoop holds a buffer while it writes
}

// resumeStarved resumes the connections that wait for memory, while there is any.
func (s *server) resumeStarved() {
	for m := &s.memory; len(m.starved) > 0 && m.unsent < sharedResponseBytes; {
		c := m.starved[0]
		m.starved[0] = nil
		m.starved = m.starved[1:]
		c.starved = false
		c.advance()
	}
}

// evictLargest closes the connections with the largest backlog until the total is within maxUnsent.
func (s *server) evictLargest() {
	for s.memory.unsent > maxUnsent {
		var largest *conn
		for _, c := range s.conns {
			if largest == nil || c.unsent > largest.unsent {
				largest = c
			}
		}
		if largest == nil || largest.unsent <= privateResponseBytes {
			return
		}
		largest.evict()
	}
}

// evictStalled closes connections whose clients have taken nothing for a whole timeout, but only while others wait
// for memory.
func (s *server) evictStalled(now time.Time) {
	if len(s.memory.starved)+s.memory.waiters == 0 {
		return
	}
	for _, c := range s.conns {
		if c.unsent > privateResponseBytes && !c.writingSince.IsZero() && now.Sub(c.writingSince) > c.maxWait() {
			c.evict()
		}
	}
}

func (c *conn) evict() {
	c.server.warn("the ZooKeeper port has closed a connection whose client does not read, since others need that memory",
		"from", c.sock.RemoteAddr().String())
	c.discard()
}

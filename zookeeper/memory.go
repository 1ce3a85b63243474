package zookeeper

import (
	"time"

	"github.com/quorate/quorate/internal/bounds"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

// The memory for requests and the memory for answers are each bounded for the whole port. Each connection also has a
// small private budget, so clients with small requests continue while others have used up the shared memory. A
// connection that needs more must wait. Its requests then stay in the socket, or in its wait queue.
const (
	ownRequests    = 32 << 10 // the private budget of one connection, in bytes
	allOwnRequests = 32 << 20 // the private budgets of all connections; a wait queue can outlast its connection
	sharedRequests = 64 << 20
	requestBytes   = 128 // what a request takes beside its packet

	ownAnswers    = 16 << 10
	unsentPause   = 1 << 20 // no further request of a connection is answered while it has so much to send
	sharedAnswers = 64 << 20
	mostReserved  = 16 << 20 // the part of sharedAnswers for requests behind writes, which may wait long; past it they go one by one

	// mostUnsent bounds events, which cannot wait and must not be dropped. Past it, the connection with the most unsent
	// bytes is closed. Its client sets its watches again.
	mostUnsent = 128 << 20
)

// memory is what the connections of a server hold.
type memory struct {
	own, shared bounds.Budget // for requests
	borrowers   int           // connections that wait for shared

	unsent   int     // bytes of answers and events: in buffers, or reserved
	reserved int     // the reserved part of unsent
	starved  []*conn // connections that wait until unsent is below sharedAnswers, in order
	orphans  []*conn // connections that have ended, and still have queued requests
}

// A permit is the memory of one request. The zero value is none.
type permit struct {
	from  *bounds.Budget
	bytes int64
}

func (p *permit) free() {
	if p.from != nil {
		p.from.Give(p.bytes)
		p.from = nil
	}
}

// borrow waits for shared memory for a packet of that size. It fails if the connection ends first.
func (c *conn) borrow(size int) (_ permit, ok bool) {
	s := c.server
	s.locked(func() { c.held, s.memory.borrowers = true, s.memory.borrowers+1 })
	defer s.locked(func() { c.held, s.memory.borrowers = false, s.memory.borrowers-1 })
	p := permit{&s.memory.shared, int64(size + requestBytes)}
	if p.from.Take(c.life, p.bytes, sharedRequests) != nil {
		return permit{}, false
	}
	return p, true
}

// ownPermit reports whether a request has a permit, or has got one without waiting.
func (c *conn) ownPermit(r *request) bool {
	own, bytes := &c.server.memory.own, int64(len(r.Body)+requestBytes)
	if r.permit.from == nil && c.waitQueue.bytes+bytes <= ownRequests && own.Try(bytes, allOwnRequests) {
		r.permit = permit{own, bytes}
	}
	return r.permit.from != nil
}

// freeOrphans frees the queued requests of ended connections, once those requests can have no effect.
func (s *server) freeOrphans() {
	kept := s.memory.orphans[:0]
	for _, c := range s.memory.orphans {
		c.advance() // its requests no longer wait for room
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

// mayAnswer reports whether there is room for the answer to a request. The last admitted answer may exceed the bound,
// so that an answer of any size is sent eventually.
func (c *conn) mayAnswer(r *request) bool {
	m := &c.server.memory
	switch {
	case c.closing: // its answers are dropped
		return true
	case c.unsent >= unsentPause: // send calls advance again after its write
		return false
	case m.unsent < sharedAnswers || c.unsent+c.answerBytes(r) <= ownAnswers:
		return true
	}
	if !c.starved {
		c.starved, m.starved = true, append(m.starved, c)
	}
	return false
}

// reserve sets memory aside for the answer to a queued request, and reports whether it could. That answer cannot wait
// once a write behind it is in flight.
func (c *conn) reserve(r *request) bool {
	m := &c.server.memory
	if (c.waitQueue.passed > 0 && m.reserved >= mostReserved) || !c.mayAnswer(r) {
		return false
	}
	r.reserved = c.answerBytes(r)
	m.reserved += r.reserved
	c.charge(r.reserved)
	return true
}

// answerBytes estimates the answer to a request by the present tree, and by the writes queued before it. It is too low
// for a long multi, or if another client makes a znode larger meanwhile; mostUnsent covers that.
func (c *conn) answerBytes(r *request) int {
	const statBytes = 96 // with the head of an answer
	switch r.Op {
	case wire.GetData, wire.GetChildren, wire.GetChildren2, wire.GetACL:
		return statBytes + c.znodeBytes(r.Op, wire.Read(r.Body).Text())
	case wire.MultiRead:
		parts, sum := wire.Read(r.Body), statBytes
		for op, more := parts.Part(); more && sum <= mostMultiRead; op, more = parts.Part() {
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
	c.hangUp()
	c.charge(-c.unsent)
	c.out, c.discarded = nil, true
	c.sock.SetWriteDeadline(time.Now()) // send holds a buffer while it writes
}

// feedStarved resumes the connections that wait for room, as far as there is room.
func (s *server) feedStarved() {
	for m := &s.memory; len(m.starved) > 0 && m.unsent < sharedAnswers; {
		c := m.starved[0]
		m.starved[0], m.starved, c.starved = nil, m.starved[1:], false
		c.advance()
	}
}

// shed keeps the answers and events below mostUnsent.
func (s *server) shed() {
	for s.memory.unsent > mostUnsent {
		var largest *conn
		for _, c := range s.conns {
			if largest == nil || c.unsent > largest.unsent {
				largest = c
			}
		}
		if largest == nil || largest.unsent <= ownAnswers {
			return
		}
		largest.evict()
	}
}

// evictStalled closes connections whose clients have taken nothing for a whole timeout, but only while others wait
// for memory.
func (s *server) evictStalled(now time.Time) {
	if len(s.memory.starved)+s.memory.borrowers == 0 {
		return
	}
	for _, c := range s.conns {
		if c.unsent > ownAnswers && !c.writingSince.IsZero() && now.Sub(c.writingSince) > c.maxWait() {
			c.evict()
		}
	}
}

func (c *conn) evict() {
	c.server.warn("the ZooKeeper port has closed a connection whose client does not read, since others need that memory", "from", c.sock.RemoteAddr().String())
	c.discard()
}

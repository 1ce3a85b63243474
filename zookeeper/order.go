package zookeeper

import (
	"crypto/fips140"
	"crypto/sha1"
	"encoding/base64"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/zookeeper/internal/tree"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

// ZooKeeper promises that a client's requests take effect, and are answered, in the order in which it sent them.

// The bounds of one connection's line.
const (
	lineRequests = 1024
	lineBytes    = 1 << 20
)

// A line has the requests of one connection that wait: writes that are not applied yet, the reads behind them, and
// all for whose answers there is no room.
type line struct {
	waiting []*request
	passed  int   // so many at the front have room for their answers; a lane has the writes among them
	inLane  int   // how many writes that lane has
	lane    *lane // which lane that is
	bytes   int64 // of their permits
	largest int   // the largest write since the line was empty
}

func (l *line) full() bool { return len(l.waiting) >= lineRequests || l.bytes >= lineBytes }

// enqueue puts a request that has a permit in line.
func (c *conn) enqueue(r *request) {
	c.count()
	l := &c.line
	r.Session = c.hello.Session
	l.waiting, l.bytes = append(l.waiting, r), l.bytes+r.permit.bytes
	if r.isWrite() {
		l.largest = max(l.largest, len(r.Body))
	}
	c.advance()
}

// pop takes the first request out of the line, and frees its memory.
func (c *conn) pop() *request {
	l := &c.line
	r := l.waiting[0]
	l.waiting[0], l.waiting = nil, l.waiting[1:]
	l.passed, l.bytes = max(0, l.passed-1), l.bytes-r.permit.bytes
	if len(l.waiting) == 0 {
		l.largest = 0
	}
	r.permit.free()
	c.server.memory.reserved -= r.reserved
	c.charge(-r.reserved)
	return r
}

// isWrite reports whether the request goes through the log.
func (r *request) isWrite() bool {
	switch r.Op {
	case wire.Create, wire.Create2, wire.CreateContainer, wire.CreateTTL, wire.Delete, wire.SetData, wire.SetACL, wire.Multi,
		wire.Sync, wire.Auth, wire.Close:
		return r.refusal == wire.OK
	}
	return false
}

// newRequest makes a request of a packet. No password enters the log, and nothing that the store would refuse
// for ever.
func (c *conn) newRequest(xid int32, op wire.Op, body []byte) *request {
	s := c.server
	r := &request{Item: tree.Item{Conn: c.token, Op: op, Body: body}, conn: c, xid: xid, arrived: time.Now()}
	scheme := "sasl"
	switch op {
	case wire.Close:
		r.Body = nil
	case wire.Auth:
		auth := wire.Read(body)
		auth.Int32()
		if scheme = auth.Text(); scheme == "ip" { // each connection has that identity
			r.Op = wire.Ping
			break
		}
		if scheme == "digest" && !fips140.Enforced() { // FIPS forbids its SHA-1
			r.Body = wire.Writer{}.Text(digest(auth.Text()))
			break
		}
		fallthrough
	case wire.SASL:
		r.refusal = wire.AuthFailed
		s.warn("a client of the ZooKeeper port wants a kind of authentication that is not offered: turn that off in the client, and guard the port with group in apps, or with the certificates of peer app cert NAME DIR",
			"from", c.sock.RemoteAddr().String(), "scheme", scheme[:min(len(scheme), 32)])
	}
	if size := int64(len(r.Body)); r.isWrite() && size > min(wholeRequest, s.treeLimit()) {
		s.locked(func() { r.refusal = s.refusalOf(size) })
	}
	return r
}

// refusalOf returns the answer to a large write that may not enter the log, or OK.
func (s *server) refusalOf(size int64) wire.Code {
	switch node, older := s.olderNode(); {
	case size > s.treeLimit():
		s.troubles.full = time.Now()
	case older:
		s.troubles.older, s.troubles.olderNode = time.Now(), node
		s.warn("the ZooKeeper port refuses writes above 1MiB, since a node has an older version: update that node, or run the command if it is gone for good",
			"node", node, "command", "peer kv del "+portKeys+node+" --app "+s.App)
	default:
		return wire.OK
	}
	return wire.SystemError
}

// digest turns "USER:PASSWORD" into "USER:HASH", as ZooKeeper defines it.
func digest(credentials string) string {
	user, _, _ := strings.Cut(credentials, ":")
	sum := sha1.Sum([]byte(credentials))
	return user + ":" + base64.StdEncoding.EncodeToString(sum[:])
}

// answerAtOnce answers a request that need not wait in line, and reports whether it has. Only a ping passes the
// line, so neither a slow write nor a slow reader costs a session unless the line is full.
func (c *conn) answerAtOnce(r *request, ping bool) bool {
	switch {
	case c.session == nil:
		return false
	case ping && c.pings < mostPings:
		c.pings++
	case len(c.line.waiting) > 0 || r.isWrite() || !c.mayAnswer(r):
		return false
	}
	c.count()
	c.answerRead(r)
	r.permit.free()
	return true
}

func (c *conn) count() {
	c.received++
	c.server.received++
}

// applied answers a request whose item has just been applied.
func (c *conn) applied(r *request, result tree.Result) {
	if r.Op == tree.OpOpen || r.Op == tree.OpMove {
		c.welcome(result.Code)
		return
	}
	if len(c.line.waiting) == 0 || c.line.waiting[0] != r { // an earlier write was dropped, since it was fenced
		return
	}
	c.pop()
	c.line.inLane--
	c.reply(r, result.Code, result.Answer)
	if r.Op == wire.Close && result.Code == wire.OK {
		c.left = true
		c.server.spares = append(c.server.spares, spare{c.lease, time.Now()})
		c.hangUp()
	}
	c.advance()
}

// advance answers the reads at the front of the line. It does so before the next item is applied, so they see the
// write before them, and not the one behind them. It hands writes to a lane, as far as there is room for all answers
// up to theirs.
func (c *conn) advance() {
	l := &c.line
	for c.session != nil && len(l.waiting) > 0 && !l.waiting[0].isWrite() && (l.passed > 0 || c.mayAnswer(l.waiting[0])) {
		c.answerRead(c.pop())
	}
	for ; c.session != nil && l.passed < len(l.waiting); l.passed++ {
		r := l.waiting[l.passed]
		if r.reserved == 0 && !c.reserve(r) {
			break
		}
		if !r.isWrite() {
			continue
		}
		to := c.laneFor(r)
		if to == nil {
			break
		}
		l.lane, l.inLane = to, l.inLane+1
		to.add(r)
	}
	if c.held {
		wait.Poke(c.readable)
	}
}

// laneFor returns the lane for a connection's next write, or nil if it must wait. The lanes overtake each other,
// so the writes of a connection are in one lane at a time.
func (c *conn) laneFor(r *request) *lane {
	s, l := c.server, &c.line
	switch {
	case l.inLane > 0 && l.lane == &s.normal:
		return &s.normal
	case r.Op == wire.Close:
		return &s.urgent
	case r.addsNothing() && s.allowance.take(time.Now(), int64(r.Size()+keyBytes), s.Quota/allowanceShare):
		return &s.urgent
	case l.inLane == 0:
		return &s.normal
	}
	return nil
}

// addsNothing reports whether a write cannot make the tree grow.
func (r *request) addsNothing() bool {
	if r.Op != wire.Multi {
		return r.Op == wire.Delete || r.Op == wire.Sync || r.Op == wire.Auth
	}
	parts := wire.Read(r.Body)
	for op, more := parts.Part(); more; op, more = parts.Part() {
		if op != wire.Delete && op != wire.Check {
			return false
		}
		parts.Bytes() // the path
		parts.Int32() // the version
	}
	return true
}

// reply appends an answer to the buffer. That of a failure has no body.
func (c *conn) reply(r *request, code wire.Code, body []byte) {
	switch {
	case r.Op == wire.SASL: // Java reads a token before it looks at the code. It gives up if there is none
		body = wire.Writer{}.Bytes(nil)
	case code != wire.OK:
		body = nil
	}
	c.server.latency.add(time.Since(r.arrived))
	c.push(c.out.Answer(r.xid, c.server.tree.Zxid(), code, body))
	if code == wire.AuthFailed {
		c.hangUp()
	}
}

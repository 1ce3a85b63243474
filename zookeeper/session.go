package zookeeper

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"net/netip"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/zookeeper/internal/tree"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

const (
	// These bounds of a session's timeout are ZooKeeper's defaults.
	minSessionTimeout = 4 * time.Second
	defaultMaxSession = 40 * time.Second

	maxSessionLimit = time.Hour // the highest MaxSession

	// moveTimeout is how long a node may take to move a session to itself. After that the client is better off at
	// another node, since its lease is running out.
	moveTimeout = 5 * time.Second

	passwordBytes = 16
)

var errNoQuorum = errors.New("this node lost quorum")

// startHandshake submits an item that opens a session, or moves the one that the client names. Once that item is
// applied, this server has everything that the client can have seen through another server.
func (c *conn) startHandshake(hello wire.Handshake) error {
	s := c.server
	c.timeout = min(max(time.Duration(hello.Timeout)*time.Millisecond, minSessionTimeout), s.MaxSession)
	hello.Timeout = int32(c.timeout.Milliseconds())
	noQuorum := false
	s.withLock(func() {
		noQuorum = s.noQuorum
		if noQuorum {
			return
		}
		c.hello, s.conns[c.token] = hello, c
		if hello.Session != 0 {
			c.moveSession()
		}
	})
	switch {
	case noQuorum: // the client tries the next node at once
		return errNoQuorum
	case hello.Session != 0:
		return nil
	}
	ctx, cancel := context.WithTimeout(c.ctx, c.maxWait())
	defer cancel()
	l, err := s.newLease(ctx, c.timeout)
	if err != nil {
		return err
	}
	hello.Session = randomID()
	hello.LastZxid = 0
	hello.Password = make([]byte, passwordBytes)
	rand.Read(hello.Password)
	s.withLock(func() {
		c.hello, c.lease = hello, l
		s.urgent.add(&request{Item: tree.Open(hello, c.token, l.id, c.ip()), conn: c})
	})
	return nil
}

// onQuorumLost closes the connections that wait for a session. The others stay until a renewal fails, since their
// clients can still read, and the majority may be back by then.
func (s *server) onQuorumLost() {
	s.noQuorum = true
	for _, c := range s.conns {
		if c.session == nil {
			c.shutdown()
		}
	}
}

// maxWait is the timeout for the node's own waits. A client with a long session need not wait longer than others.
func (c *conn) maxWait() time.Duration { return min(c.timeout, defaultMaxSession) }

func (c *conn) moveSession() {
	var former int64
	if session := c.server.tree.Session(c.hello.Session); session != nil {
		former = session.Conn
	}
	c.server.urgent.add(&request{Item: tree.Move(c.hello, c.token, former, c.ip()), conn: c})
}

// finishHandshake answers the client's first packet, when its item has been applied.
func (c *conn) finishHandshake(code wire.Code) {
	s := c.server
	switch {
	case c.closing:
		return
	case code == wire.SessionMoved: // this server had not seen the session's last move
		c.moveSession()
		return
	case code == wire.OK && c.hello.LastZxid > s.tree.Zxid(): // the store was restored, and the client has seen a later zxid
		s.urgent.add(&request{Item: tree.Expire(c.hello.Session)})
		fallthrough
	case code != wire.OK:
		c.push(c.out.ConnectResponse(wire.Handshake{Password: make([]byte, passwordBytes), HasReadOnly: c.hello.HasReadOnly}))
		c.shutdown()
		return
	}
	c.session = s.tree.Session(c.hello.Session)
	granted := time.Duration(c.session.Timeout) * time.Millisecond
	c.timeout = min(c.timeout, granted) // a lease cannot grow
	c.hello.Timeout = int32(c.timeout.Milliseconds())
	c.lease.id, c.lease.ttl = c.session.Lease, ttlFor(granted)
	c.push(c.out.ConnectResponse(c.hello))
	close(c.established)
	c.markActive()
	c.advance()
}

// renewLoop renews the session's lease after each packet of the client, but at most eight times in a timeout. If a
// renewal takes a third of the timeout, renewLoop hangs up. The client then still has time to find another node.
func (c *conn) renewLoop(establishTimeout time.Duration) {
	defer c.closeNow()
	s := c.server
	select {
	case <-c.established:
	case <-c.ctx.Done():
		<-c.flushed // the client may yet hear that its session has expired
		return
	case <-time.After(establishTimeout):
		return
	}
	for c.awaitRenewalDue() {
		ctx, cancel := context.WithTimeout(s.ctx, c.maxWait()/3)
		confirmed, err := s.renew(ctx, c.session.Lease)
		cancel()
		if err != nil {
			if !errors.Is(err, rpctypes.ErrLeaseNotFound) {
				s.warn("the ZooKeeper port closes connections, since it cannot renew their sessions", "why", err)
			}
			return
		}
		s.withLock(func() {
			c.lease.confirmed = confirmed
			if c.sending > 0 {
				wait.Signal(c.sendable)
			}
		})
	}
	<-c.flushed
}

func (c *conn) markActive() {
	c.lastActive = time.Now()
	if !c.needsRenewal {
		c.needsRenewal = true
		wait.Signal(c.renewable)
	}
}

// awaitRenewalDue waits until the lease should be renewed. It returns false if no renewal will be due again. The last
// packet of an ended connection counts too, since its client has a whole timeout to come back.
func (c *conn) awaitRenewalDue() (due bool) {
	select { // only this goroutine changes the lease after the handshake
	case <-time.After(time.Until(c.lease.confirmed.Add(c.timeout / 8))):
	case <-c.ctx.Done():
	}
	for {
		ended := c.ctx.Err() != nil
		c.server.withLock(func() {
			due = c.hasSession() && (c.needsRenewal || c.eventNeedsRenewal(time.Now()))
			c.needsRenewal = false
		})
		if due || ended {
			return due
		}
		select {
		case <-c.renewable:
		case <-c.ctx.Done():
		}
	}
}

// eventNeedsRenewal reports whether the lease may be renewed for a packet that it does not cover. A live client pings
// within two thirds of its timeout. After that nothing is renewed, so events cannot keep a dead client's session.
func (c *conn) eventNeedsRenewal(now time.Time) bool {
	clientIsAlive := now.Sub(c.lastActive) < c.timeout*2/3
	return !c.closing && c.sending > 0 && !c.lease.covers(now, c.timeout) && clientIsAlive
}

// hasSession reports whether the session lives, and is still this connection's.
func (c *conn) hasSession() bool {
	session := c.server.tree.Session(c.hello.Session)
	return session != nil && session.Conn == c.token
}

// ip returns the client's address, in the spelling that ACLs need.
func (c *conn) ip() string {
	from, err := netip.ParseAddrPort(c.sock.RemoteAddr().String())
	if err != nil {
		return ""
	}
	return from.Addr().Unmap().WithZone("").String()
}

// randomID returns a positive number. ZooKeeper's tools read a negative owner as the mark of a container or a TTL.
func randomID() int64 {
	var b [8]byte
	rand.Read(b[:])
	return int64(binary.BigEndian.Uint64(b[:])>>1) | 1
}

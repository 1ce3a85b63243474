package tree

import (
	"bytes"
	"crypto/subtle"
	"iter"
	"maps"
	"slices"

	"github.com/quorate/quorate/zookeeper/internal/wire"
)

// A Session is a client's session. Only the tree changes its fields.
type Session struct {
	ID      int64
	Conn    int64 // the only connection whose writes count
	Lease   int64 // the session expires when this lease of the store has ended
	Timeout int32 // in milliseconds

	password   []byte
	identities []wire.Identity // of the connection: its address, then the digests that it has sent
	ephemerals map[string]struct{}
	rights     map[ACL]wire.Rights // a cache of what the identities may do
}

// Session returns the session with that ID, or nil.
func (t *Tree) Session(id int64) *Session { return t.sessions[id] }

// Sessions yields all sessions, in no order.
func (t *Tree) Sessions() iter.Seq[*Session] { return maps.Values(t.sessions) }

// Ephemerals returns the paths of the session's ephemerals, sorted.
func (s *Session) Ephemerals() []string { return slices.Sorted(maps.Keys(s.ephemerals)) }

// Identities returns the identities of the session's connection.
func (s *Session) Identities() []wire.Identity { return slices.Clone(s.identities) }

// Open returns the item that begins a session. ip is the client's address.
func Open(h wire.Handshake, conn, lease int64, ip string) Item {
	return Item{h.Session, conn, OpOpen, wire.Writer{}.Bytes(h.Password).Text(ip).Int64(lease).Int32(h.Timeout)}
}

func (s *step) openSession(it Item, r *wire.Reader) wire.Code {
	password := r.Bytes()
	ip := r.Text()
	lease := r.Int64()
	timeout := r.Int32()
	if r.Truncated() || it.Session == 0 || s.session != nil {
		return wire.SessionExpired
	}
	opened := &Session{ID: it.Session, Lease: lease, Timeout: timeout, password: bytes.Clone(password), ephemerals: map[string]struct{}{}}
	opened.connect(it.Conn, ip)
	s.sessions[opened.ID] = opened
	return wire.OK
}

// Move returns the item that transfers a session to another connection. It fails with SessionMoved unless the session
// is still on the connection former. So a delayed move that its client has abandoned has no effect.
func Move(h wire.Handshake, conn, former int64, ip string) Item {
	return Item{h.Session, conn, OpMove, wire.Writer{}.Bytes(h.Password).Text(ip).Int64(former)}
}

func (s *step) moveSession(it Item, r *wire.Reader) wire.Code {
	password := r.Bytes()
	ip := r.Text()
	former := r.Int64()
	switch {
	case r.Truncated() || subtle.ConstantTimeCompare(password, s.session.password) != 1:
		return wire.SessionExpired
	case former != s.session.Conn:
		return wire.SessionMoved
	}
	s.EvictedConn = former
	s.session.connect(it.Conn, ip)
	return wire.OK
}

// connect resets the identities, since clients send their digests on each connection.
func (s *Session) connect(conn int64, ip string) {
	s.Conn = conn
	s.identities = []wire.Identity{{Scheme: "ip", ID: ip}}
	s.rights = nil
}

// Expire returns the item that ends a session. Each node may write it; the first one counts.
func Expire(session int64) Item { return Item{Session: session, Op: OpExpire} }

func (s *step) closeSession() wire.Code {
	for _, path := range s.session.Ephemerals() {
		s.remove(path)
	}
	delete(s.sessions, s.session.ID)
	s.EvictedConn = s.session.Conn
	return wire.OK
}

package wire

// An Op is the opcode of a request.
type Op int32

// The operations of ZooKeeper's clients.
const (
	Create          Op = 1
	Delete          Op = 2
	Exists          Op = 3
	GetData         Op = 4
	SetData         Op = 5
	GetACL          Op = 6
	SetACL          Op = 7
	GetChildren     Op = 8
	Sync            Op = 9
	Ping            Op = 11
	GetChildren2    Op = 12 // also answers with the Stat
	Check           Op = 13
	Multi           Op = 14
	Create2         Op = 15 // also answers with the Stat
	CheckWatches    Op = 17
	RemoveWatches   Op = 18
	CreateContainer Op = 19
	CreateTTL       Op = 21
	MultiRead       Op = 22
	Auth            Op = 100
	SetWatches      Op = 101
	SASL            Op = 102
	GetEphemerals   Op = 103
	CountChildren   Op = 104 // getAllChildrenNumber
	SetWatches2     Op = 105 // also has the persistent watches
	AddWatch        Op = 106
	WhoAmI          Op = 107
	Close           Op = -11
	Failure         Op = -1 // a part of a multi's response
)

// A Code is the outcome of a request.
type Code int32

const (
	OK              Code = 0
	SystemError     Code = -1 // here: out of space. Older clients do not know ZooKeeper's code for a quota
	Skipped         Code = -2 // a part of a multi, behind the one that failed
	Malformed       Code = -5
	Unimplemented   Code = -6
	BadArguments    Code = -8
	NoNode          Code = -101
	NoAuth          Code = -102
	BadVersion      Code = -103
	EphemeralParent Code = -108
	NodeExists      Code = -110
	NotEmpty        Code = -111
	SessionExpired  Code = -112
	InvalidACL      Code = -114
	AuthFailed      Code = -115
	SessionMoved    Code = -118
	NoWatcher       Code = -121
)

// An EventType says what has happened to a znode.
type EventType int32

const (
	Created         EventType = 1
	Deleted         EventType = 2
	DataChanged     EventType = 3
	ChildrenChanged EventType = 4
)

// EventXid replaces a request's number when the server sends an event.
const EventXid = -1

// Request appends the packet of a request. xid is the client's number for it.
func (w Writer) Request(xid int32, op Op, body []byte) Writer {
	return append(w.Int32(int32(8+len(body))).Int32(xid).Int32(int32(op)), body...)
}

// Response appends a response packet.
func (w Writer) Response(xid int32, zxid int64, code Code, body []byte) Writer {
	return append(w.Int32(int32(16+len(body))).Int32(xid).Int64(zxid).Int32(int32(code)), body...)
}

// A Handshake holds the fields of ZooKeeper's ConnectRequest and ConnectResponse.
type Handshake struct {
	LastZxid    int64 // the last zxid that the client has seen
	Timeout     int32 // of the session, in milliseconds
	Session     int64 // 0 asks for a new one
	Password    []byte
	HasReadOnly bool // the packet ends in the flag "read-only", so the client expects that flag in the response
}

func (r *Reader) ConnectRequest() Handshake {
	r.Int32() // the protocol's version has always been 0
	h := Handshake{LastZxid: r.Int64(), Timeout: r.Int32(), Session: r.Int64(), Password: r.Bytes()}
	h.HasReadOnly = len(r.rest) > 0
	return h
}

// ConnectRequest appends the whole packet.
func (w Writer) ConnectRequest(h Handshake) Writer {
	return w.Bytes(Writer{}.Int32(0).Int64(h.LastZxid).Int32(h.Timeout).Int64(h.Session).Bytes(h.Password).readOnly(h.HasReadOnly))
}

// ConnectResponse appends the whole packet. A timeout of 0 means that the session has expired.
func (w Writer) ConnectResponse(h Handshake) Writer {
	return w.Bytes(Writer{}.Int32(0).Int32(h.Timeout).Int64(h.Session).Bytes(h.Password).readOnly(h.HasReadOnly))
}

func (r *Reader) ConnectResponse() Handshake {
	r.Int32()
	h := Handshake{Timeout: r.Int32(), Session: r.Int64(), Password: r.Bytes()}
	h.HasReadOnly = len(r.rest) > 0
	return h
}

func (w Writer) readOnly(known bool) Writer {
	if known {
		return w.Bool(false)
	}
	return w
}

// Part begins a part of a multi, or of its response.
func (w Writer) Part(op Op) Writer { return w.Int32(int32(op)).Bool(false).Int32(int32(OK)) }

// FailedPart appends a part of a multi's response that has only a code.
func (w Writer) FailedPart(code Code) Writer {
	return w.Int32(int32(Failure)).Bool(false).Int32(int32(code)).Int32(int32(code))
}

// NoMoreParts ends a multi, or its response.
func (w Writer) NoMoreParts() Writer { return w.Int32(-1).Bool(true).Int32(-1) }

// Part reads the beginning of a part. ok is false after the last one.
func (r *Reader) Part() (op Op, ok bool) {
	op = Op(r.Int32())
	last := r.Bool()
	r.Int32() // the error code
	return op, !last && !r.truncated
}

// A Stat describes a znode. Times are in milliseconds since 1970.
type Stat struct {
	Czxid, Mzxid, Ctime, Mtime  int64
	Version, Cversion, Aversion int32
	Owner                       int64 // the session of an ephemeral
	Length, Children            int32
	Pzxid                       int64 // of the last change of the list of children
}

func (w Writer) Stat(s Stat) Writer {
	return w.Int64(s.Czxid).Int64(s.Mzxid).Int64(s.Ctime).Int64(s.Mtime).Int32(s.Version).Int32(s.Cversion).Int32(s.Aversion).
		Int64(s.Owner).Int32(s.Length).Int32(s.Children).Int64(s.Pzxid)
}

func (r *Reader) Stat() Stat {
	return Stat{r.Int64(), r.Int64(), r.Int64(), r.Int64(), r.Int32(), r.Int32(), r.Int32(), r.Int64(), r.Int32(), r.Int32(), r.Int64()}
}

// Rights are a set of things that may be done to a znode.
type Rights int32

const (
	MayRead Rights = 1 << iota
	MayWrite
	MayCreate
	MayDelete
	MayAdmin
	MayAll = MayRead | MayWrite | MayCreate | MayDelete | MayAdmin
)

// An Identity names callers, such as "world:anyone" or "ip:10.0.0.0/8".
type Identity struct{ Scheme, ID string }

func (w Writer) Identities(list []Identity) Writer {
	w = w.Int32(int32(len(list)))
	for _, id := range list {
		w = w.Text(id.Scheme).Text(id.ID)
	}
	return w
}

func (r *Reader) Identities() []Identity {
	return List(r, func() Identity { return Identity{r.Text(), r.Text()} })
}

// A Grant is one line of an ACL.
type Grant struct {
	Rights Rights
	Identity
}

func (w Writer) Grants(list []Grant) Writer {
	w = w.Int32(int32(len(list)))
	for _, g := range list {
		w = w.Int32(int32(g.Rights)).Text(g.Scheme).Text(g.ID)
	}
	return w
}

func (r *Reader) Grants() []Grant {
	return List(r, func() Grant { return Grant{Rights(r.Int32()), Identity{r.Text(), r.Text()}} })
}

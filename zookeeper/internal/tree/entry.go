package tree

import (
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/quorate/quorate/zookeeper/internal/wire"
)

// Format is the number that each entry and each checkpoint begins with. It stands for their bytes, and for
// all that applying an entry does. The number 2 is taken: it begins the fragments of a large entry.
const Format = 1

// The reasons why stored bytes cannot be used.
var (
	ErrFormat  = errors.New("this version does not know its format")
	ErrCorrupt = errors.New("it is corrupt")
)

// CheckFormat reads the number that stored bytes begin with.
func CheckFormat(r *wire.Reader) error {
	switch format := r.Int32(); {
	case format < 1 || format > 255:
		return ErrCorrupt
	case format != Format:
		return fmt.Errorf("%w, which is %d", ErrFormat, format)
	}
	return nil
}

// An Entry is a batch of writes. The node that makes it also records all inputs that differ between nodes.
type Entry struct {
	Time  int64 // in milliseconds since 1970
	Limit int64 // no write makes the tree grow beyond this size
	Items []Item
}

// MaxItems is how many items an entry may have. Each revision of the store stands for that many zxids.
const MaxItems = 1024

// An Item is one write: the bytes of a client, or an operation of the nodes.
type Item struct {
	Session int64
	Conn    int64 // the connection through which it came
	Op      wire.Op
	Body    []byte
}

// The operations that only nodes write. The functions that make their items say what they do.
const (
	OpOpen   wire.Op = -101
	OpMove   wire.Op = -102
	OpExpire wire.Op = -103
	OpReap   wire.Op = -104
)

// Size returns the bytes that the item takes in an entry.
func (it Item) Size() int { return 24 + len(it.Body) }

// Encode returns the bytes that are stored.
func (e Entry) Encode() []byte {
	size := 24
	for _, it := range e.Items {
		size += it.Size()
	}
	w := make(wire.Writer, 0, size).Int32(Format).Int64(e.Time).Int64(e.Limit).Int32(int32(len(e.Items)))
	for _, it := range e.Items {
		w = w.Int64(it.Session).Int64(it.Conn).Int32(int32(it.Op)).Bytes(it.Body)
	}
	return w
}

// DecodeEntry is the inverse of Encode. The bodies of the items are parts of b.
func DecodeEntry(b []byte) (Entry, error) {
	r := wire.NewReader(b)
	if err := CheckFormat(r); err != nil {
		return Entry{}, err
	}
	e := Entry{Time: r.Int64(), Limit: r.Int64()}
	e.Items = wire.List(r, func() Item { return Item{r.Int64(), r.Int64(), wire.Op(r.Int32()), r.Bytes()} })
	if r.Truncated() || len(r.Rest()) > 0 || len(e.Items) > MaxItems {
		return Entry{}, ErrCorrupt
	}
	return e, nil
}

// A Result is the outcome of an item.
type Result struct {
	Code        wire.Code
	Response    []byte  // for the client, if Code is OK
	Events      []Event // for watches
	EvictedConn int64   // the connection that has lost its session, or 0
	Full        bool    // the limit has refused a write
}

// An Event is a change of one znode.
type Event struct {
	Type wire.EventType
	Path string
	ACL  ACL // only sessions that may read the znode are notified
}

// A step is one item while it is applied.
type step struct {
	*Tree
	Result
	now, limit int64
	session    *Session
	undo       []func() // takes back the parts of a multi
	aclBytes   int      // of the ACLs that the item has made so far
}

// Apply carries out the entry that the store has at that revision. It calls done after each item, so done
// sees the tree as that item has left it.
func (t *Tree) Apply(revision int64, e Entry, done func(position int, r Result)) {
	for position, it := range e.Items {
		if it.Op != wire.Sync && it.Op != wire.Auth { // in ZooKeeper these two are no writes
			t.zxid = t.offset + revision*MaxItems + int64(position)
		}
		s := step{Tree: t, now: e.Time, limit: e.Limit, session: t.sessions[it.Session]}
		s.Response, s.Code = s.apply(it)
		if s.Code != wire.OK {
			s.Response = nil
		}
		t.checksum = crc32.Update(t.checksum+uint32(s.Code)+uint32(t.size), crc32.IEEETable, s.Response)
		done(position, s.Result)
	}
}

func (s *step) apply(it Item) (wire.Writer, wire.Code) {
	r := wire.NewReader(it.Body)
	switch {
	case it.Op == OpReap:
		return nil, s.reap(r.Text())
	case it.Op == OpOpen:
		return nil, s.openSession(it, r)
	case s.session == nil:
		return nil, wire.SessionExpired
	case it.Op == OpMove:
		return nil, s.moveSession(it, r)
	case it.Op == OpExpire:
		return nil, s.closeSession()
	case it.Conn != s.session.Conn: // a late write must not overtake those of the session's new connection
		return nil, wire.SessionMoved
	}
	switch it.Op {
	case wire.Close:
		return nil, s.closeSession()
	case wire.Auth:
		return nil, s.session.addDigest(r.Text())
	case wire.Sync: // a sync needs only its position in the log
		return wire.Writer{}.Text(r.Text()), wire.OK
	case wire.Multi:
		return s.multi(r)
	}
	c, ok := readChange(it.Op, r)
	if !ok {
		return nil, wire.Malformed
	}
	return s.applyChange(c, nil)
}

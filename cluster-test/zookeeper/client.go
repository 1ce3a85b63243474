package main

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"
)

// This client shares no code with the port, so a mistake in the port's encoding cannot hide.

const (
	opCreate, opDelete, opExists, opGet, opSet, opGetACL, opSetACL, opList, opSync = 1, 2, 3, 4, 5, 6, 7, 8, 9
	opList2, opCheck, opMulti, opCreate2, opRemoveWatches                          = 12, 13, 14, 15, 18
	opContainer, opTTL, opMultiRead, opClose                                       = 19, 21, 22, -11
	opAuth, opEphemerals, opCount, opSetWatches2, opAddWatch, opWhoAmI             = 100, 103, 104, 105, 106, 107

	opPing = 11

	eventXid, pingXid, setWatchesXid = -1, -2, -8
	noNode                           = -101
	ephemeralSequential              = 3
)

type grant struct {
	rights     int32
	scheme, id string
}

var open = []grant{{31, "world", "anyone"}}

// encode writes fields as ZooKeeper does. An int has 32 bits.
func encode(fields ...any) (b []byte) {
	for _, field := range fields {
		switch v := field.(type) {
		case int:
			b = binary.BigEndian.AppendUint32(b, uint32(v))
		case string:
			b = append(append(b, encode(len(v))...), v...)
		case []byte:
			if v == nil {
				b = append(b, encode(-1)...)
			} else {
				b = append(b, encode(string(v))...)
			}
		case []string:
			b = append(b, encode(len(v))...)
			for _, s := range v {
				b = append(b, encode(s)...)
			}
		case []grant:
			b = append(b, encode(len(v))...)
			for _, g := range v {
				b = append(b, encode(g.rights, g.scheme, g.id)...)
			}
		case []ask: // the parts of a multi
			for _, a := range v {
				b = append(append(b, encode(a.op, false, -1)...), encode(a.fields...)...)
			}
			b = append(b, encode(-1, true, -1)...)
		default:
			b, _ = binary.Append(b, binary.BigEndian, v)
		}
	}
	return b
}

// An ask is a request.
type ask struct {
	op     int
	fields []any
}

func request(op int, fields ...any) ask { return ask{op, fields} }

func (a ask) packet(xid int) []byte { return encode(append(encode(xid, a.op), encode(a.fields...)...)) }

// An answer is a packet of the server. Its methods read its fields, and return zeros past its end.
type answer struct {
	xid, code int
	zxid      int64
	rest      []byte
}

func (a *answer) take(n int) []byte {
	b := make([]byte, n)
	a.rest = a.rest[copy(b, a.rest):]
	return b
}

func (a *answer) flag() bool   { return a.take(1)[0] != 0 }
func (a *answer) int() int     { return int(int32(binary.BigEndian.Uint32(a.take(4)))) }
func (a *answer) long() int64  { return int64(binary.BigEndian.Uint64(a.take(8))) }
func (a *answer) text() string { return string(a.bytes()) }

func (a *answer) bytes() []byte {
	if n := a.int(); n >= 0 {
		return a.take(min(n, len(a.rest)))
	}
	return nil
}

func (a *answer) texts() (all []string) {
	for n := a.int(); n > 0 && len(a.rest) > 0; n-- {
		all = append(all, a.text())
	}
	return all
}

// A client is one session. It pings only while it waits, so it must not rest for 40 s.
type client struct {
	sock     net.Conn
	from     *bufio.Reader
	session  int64
	password []byte
	zxid     int64
}

// connect opens the session, or moves it.
func (c *client) connect(address string) (err error) {
	if c.sock, err = net.DialTimeout("tcp", address, 5*time.Second); err != nil {
		return err
	}
	c.from = bufio.NewReaderSize(c.sock, 16<<10)
	c.sock.SetDeadline(time.Now().Add(10 * time.Second))
	c.sock.Write(encode(encode(0, c.zxid, 40000, c.session, string(c.password), false)))
	a, err := c.read()
	if err == nil {
		if _, timeout := a.int(), a.int(); timeout > 0 {
			c.session, c.password = a.long(), a.bytes()
			return nil
		}
		err = errors.New("the session has expired")
	}
	c.sock.Close()
	return fmt.Errorf("connect to %s: %w", address, err)
}

// visit opens a session for f.
func visit(address string, f func(*client) error) error {
	var c client
	if err := c.connect(address); err != nil {
		return err
	}
	defer c.sock.Close()
	if err := f(&c); err != nil {
		return err
	}
	_, err := c.call(request(opClose))
	return err
}

func (c *client) read() (*answer, error) {
	head, err := c.from.Peek(4)
	if err != nil {
		return nil, err
	}
	b := make([]byte, 4+min(binary.BigEndian.Uint32(head), 64<<20))
	_, err = io.ReadFull(c.from, b)
	return &answer{rest: b[4:]}, err
}

func (c *client) send(packets []byte) {
	c.sock.SetDeadline(time.Now().Add(30 * time.Second))
	c.sock.Write(packets) // a failure shows in the answers
}

// nudge waits for a packet, and sends pings meanwhile. An ensemble of ZooKeeper 3.8 was seen to leave the requests of
// a lone client without an answer for 30 s.
func (c *client) nudge() {
	for end := time.Now().Add(30 * time.Second); c.from.Buffered() == 0 && time.Now().Before(end); {
		c.sock.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
		_, err := c.from.Peek(1)
		c.sock.SetReadDeadline(end)
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return
		}
		c.sock.Write(request(opPing).packet(pingXid))
	}
}

// next returns the next answer or event.
func (c *client) next() (*answer, error) {
	c.nudge()
	a, err := c.read()
	if err != nil {
		return nil, err
	}
	a.xid, a.zxid, a.code = a.int(), a.long(), a.int()
	if a.xid > 0 {
		c.zxid = max(c.zxid, a.zxid)
	} else if a.xid == pingXid {
		return c.next()
	}
	return a, nil
}

type refusal int

func (r refusal) Error() string { return fmt.Sprint("the server answers with error ", int(r)) }

// call returns the answer to a request that must succeed. It passes over events.
func (c *client) call(a ask) (*answer, error) { return c.pipeline(a.packet(1), 1) }

// pipeline sends n packets at once, and returns the last answer.
func (c *client) pipeline(packets []byte, n int) (a *answer, err error) {
	for c.send(packets); n > 0; {
		if a, err = c.next(); err != nil {
			return nil, err
		} else if a.code != 0 {
			return nil, refusal(a.code)
		} else if a.xid != eventXid {
			n--
		}
	}
	return a, nil
}

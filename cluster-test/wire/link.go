package wire

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"time"
)

// A Link says what happens to the packets from one machine to another. The zero Link is a good one.
type Link struct {
	Cut   bool          // all are swallowed
	Ports []uint16      // those from and to these ports are swallowed, TCP and UDP
	Delay time.Duration // of each packet
}

// A delivery is a packet on its way.
type delivery struct {
	at     time.Duration
	to     int
	packet []byte
}

// A core decides what becomes of each packet. It has no clock and no files.
type core struct {
	addrs []netip.Addr
	lines []line // from each machine to each
}

type line struct {
	Link
	last time.Duration // when the last packet arrives; none overtakes it
}

func newCore(addrs []netip.Addr) *core {
	return &core{addrs: slices.Clone(addrs), lines: make([]line, len(addrs)*len(addrs))}
}

func (c *core) line(from, to int) *line { return &c.lines[from*len(c.addrs)+to] }

// pass says what becomes of an IPv4 packet that a machine sends now.
func (c *core) pass(now time.Duration, from int, b []byte) (d delivery, arrives bool) {
	if len(b) < ipHead || b[0]>>4 != 4 {
		return d, false
	}
	to := slices.Index(c.addrs, netip.AddrFrom4([4]byte(b[16:20])))
	if to < 0 {
		return d, false // as behind a router: nobody answers
	}
	l := c.line(from, to)
	if l.Cut || slices.ContainsFunc(ports(b), func(p uint16) bool { return slices.Contains(l.Ports, p) }) {
		return d, false
	}
	l.last = max(now+l.Delay, l.last)
	return delivery{l.last, to, b}, true
}

const ipHead, tcpProto, udpProto = 20, 6, 17

// ports returns those of a packet. All but its first fragment have none.
func ports(b []byte) []uint16 {
	head, proto, fragment := int(b[0]&15)*4, b[9], binary.BigEndian.Uint16(b[6:])&0x1fff
	if fragment > 0 || (proto != tcpProto && proto != udpProto) || len(b) < head+4 {
		return nil
	}
	return []uint16{binary.BigEndian.Uint16(b[head:]), binary.BigEndian.Uint16(b[head+2:])}
}

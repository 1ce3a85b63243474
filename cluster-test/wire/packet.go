package wire

import (
	"encoding/binary"
	"net/netip"
)

// A packet is an IPv4 packet whose headers are whole.
type packet struct {
	b                []byte
	head             int // length of the IP header
	tcp              bool
	fromPort, toPort uint16 // 0 if it has none, as all but the first fragment
}

const (
	syn = 1 << 1
	rst = 1 << 2
	ack = 1 << 4

	ipHead, tcpHead = 20, 20
	tcpProto        = 6
	udpProto        = 17
)

func parse(b []byte) (p packet, ok bool) {
	if len(b) < ipHead || b[0]>>4 != 4 {
		return p, false
	}
	p = packet{b: b, head: int(b[0]&15) * 4}
	proto, fragment := b[9], binary.BigEndian.Uint16(b[6:])&0x1fff
	if fragment > 0 || proto != tcpProto && proto != udpProto || len(b) < p.head+4 {
		return p, true
	}
	p.fromPort, p.toPort = binary.BigEndian.Uint16(b[p.head:]), binary.BigEndian.Uint16(b[p.head+2:])
	p.tcp = proto == tcpProto && len(b) >= p.head+tcpHead
	return p, true
}

func (p packet) from() netip.Addr { return netip.AddrFrom4([4]byte(p.b[12:16])) }
func (p packet) to() netip.Addr   { return netip.AddrFrom4([4]byte(p.b[16:20])) }

// is says whether a TCP packet has the flag.
func (p packet) is(flag byte) bool { return p.b[p.head+13]&flag != 0 }

// A TCP believes a reset only if it has exactly the number that is expected next.
// The receiver expects that of this packet, and the sender what the packet
// acknowledges; or, of an answer to its first one, that it is acknowledged.

func (p packet) resetReceiver() []byte {
	seq, acked := p.numbers()
	return reset(p.from(), p.to(), p.fromPort, p.toPort, seq, acked)
}

func (p packet) resetSender() []byte {
	seq, acked := p.numbers()
	if p.is(syn) {
		seq++ // it counts as a byte
	}
	return reset(p.to(), p.from(), p.toPort, p.fromPort, acked, seq)
}

func (p packet) numbers() (seq, acked uint32) {
	return binary.BigEndian.Uint32(p.b[p.head+4:]), binary.BigEndian.Uint32(p.b[p.head+8:])
}

func reset(from, to netip.Addr, fromPort, toPort uint16, seq, acked uint32) []byte {
	b := make([]byte, ipHead+tcpHead)
	b[0], b[8], b[9] = 4<<4|ipHead/4, 64, tcpProto
	binary.BigEndian.PutUint16(b[2:], uint16(len(b)))
	copy(b[12:], from.AsSlice())
	copy(b[16:], to.AsSlice())
	binary.BigEndian.PutUint16(b[10:], ^sum(0, b[:ipHead]))
	t := b[ipHead:]
	binary.BigEndian.PutUint16(t, fromPort)
	binary.BigEndian.PutUint16(t[2:], toPort)
	binary.BigEndian.PutUint32(t[4:], seq)
	binary.BigEndian.PutUint32(t[8:], acked)
	t[12], t[13] = tcpHead/4<<4, rst|ack
	binary.BigEndian.PutUint16(t[16:], ^sum(sum(tcpProto+tcpHead, b[12:20]), t))
	return b
}

// sum is the Internet checksum of an even number of bytes, before its bits are inverted.
func sum(start uint16, b []byte) uint16 {
	s := uint32(start)
	for ; len(b) > 1; b = b[2:] {
		s += uint32(binary.BigEndian.Uint16(b))
	}
	for s > 0xffff {
		s = s>>16 + s&0xffff
	}
	return uint16(s)
}

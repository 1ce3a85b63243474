package wire

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"testing"
	"time"
)

var addrs = []netip.Addr{netip.MustParseAddr("10.98.0.1"), netip.MustParseAddr("10.98.0.2")}

const ms = time.Millisecond

// datagram is a UDP packet from one machine to another with a body of its own.
func datagram(from, to int, fromPort, toPort uint16, n uint64) []byte {
	b := make([]byte, 100)
	b[0], b[9] = 0x45, udpProto
	copy(b[12:], addrs[from].AsSlice())
	copy(b[16:], addrs[to].AsSlice())
	binary.BigEndian.PutUint16(b[20:], fromPort)
	binary.BigEndian.PutUint16(b[22:], toPort)
	binary.BigEndian.PutUint64(b[28:], n)
	return b
}

func TestLinks(t *testing.T) {
	p := datagram(0, 1, 7, 8, 0)
	for _, c := range []struct {
		link    Link
		arrives bool
	}{{Link{}, true}, {Link{Delay: 50 * ms}, true}, {Link{Ports: []uint16{9}}, true}, {Link{Cut: true}, false}, {Link{Ports: []uint16{9, 7}}, false}, {Link{Ports: []uint16{8}}, false}} {
		core := newCore(addrs)
		core.line(0, 1).Link = c.link
		d, arrives := core.pass(5*ms, 0, p)
		if arrives != c.arrives || (arrives && (d.at != 5*ms+c.link.Delay || d.to != 1)) {
			t.Errorf("%+v: %+v, %t", c.link, d, arrives)
		}
		if _, back := core.pass(0, 1, datagram(1, 0, 8, 7, 0)); !back {
			t.Errorf("%+v: the other way is cut too", c.link)
		}
		core.line(0, 1).Link = Link{}
		if next, _ := core.pass(6*ms, 0, p); next.at < d.at {
			t.Errorf("%+v: a packet overtakes another when the link heals", c.link)
		}
	}
}

func FuzzPass(f *testing.F) {
	f.Add(datagram(0, 1, 7, 8, 0))
	f.Add(datagram(0, 1, 7, 8, 0)[:21])
	f.Fuzz(func(t *testing.T, p []byte) {
		if d, arrives := newCore(addrs).pass(0, 0, p); arrives && !bytes.Equal(d.packet[16:20], addrs[d.to].AsSlice()) {
			t.Errorf("% x went to %d", p, d.to)
		}
	})
}

package wire

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"
)

// A Link says what happens to the packets from one machine to another. The zero Link is a good one.
// Chances are from 0 to 1, for each packet.
type Link struct {
	Cut       bool          // all are swallowed
	Flap      time.Duration // they are swallowed for that long, pass for as long, and so on
	Ports     []uint16      // those from and to these ports are swallowed, TCP and UDP
	Loss      float64       // swallowed
	Reset     float64       // a TCP packet is swallowed, and both ends are told that their connection is reset
	Corrupt   float64       // one bit is turned; no checksum is mended, so the receiver can notice
	Duplicate float64       // it arrives twice
	Reorder   float64       // it arrives so late that others overtake it
	Delay     time.Duration // of each packet
	Jitter    time.Duration // up to this is added to Delay; the order stays
	Rate      int           // bytes a second; 0: as fast as can be
}

const (
	overtaken = 20 * time.Millisecond  // how much later a packet comes that others overtake
	backlog   = 250 * time.Millisecond // what would wait longer for a slow link is swallowed
)

// A Count is what a link did to packets.
type Count struct {
	Passed, Cut, Lost, Reset, Corrupted, Duplicated, Reordered int
}

// A delivery is a packet on its way.
type delivery struct {
	at     time.Duration
	to     int
	packet []byte
}

// A core decides what becomes of each packet. It has no clock and no files. The caller passes the
// time, and random choices follow from the seed.
type core struct {
	rand  *rand.Rand
	addrs []netip.Addr
	lines []line // from each machine to each
}

type line struct {
	Link
	did   Count
	since time.Duration // when the link became what it is
	free  time.Duration // when a slow link can take the next packet
	last  time.Duration // when the last packet arrives that keeps the order
}

func newCore(seed uint64, addrs []netip.Addr) *core {
	return &core{rand: rand.New(rand.NewPCG(seed, 0)), addrs: slices.Clone(addrs), lines: make([]line, len(addrs)*len(addrs))}
}

func (c *core) line(from, to int) *line { return &c.lines[from*len(c.addrs)+to] }

func (c *core) set(now time.Duration, from, to int, l Link) {
	at := c.line(from, to)
	at.Link, at.since, at.free = l, now, now
}

// pass appends to out what becomes of a packet that a machine sends now. What is
// not changed is not copied.
func (c *core) pass(now time.Duration, from int, packet []byte, out []delivery) []delivery {
	p, ok := parse(packet)
	if !ok {
		return out
	}
	to := slices.Index(c.addrs, p.to())
	if to < 0 {
		return out // as behind a router: nobody answers
	}
	l := c.line(from, to)
	switch {
	case l.down(now) || slices.Contains(l.Ports, p.fromPort) || slices.Contains(l.Ports, p.toPort):
		l.did.Cut++
		return out
	case c.happens(l.Loss):
		l.did.Lost++
		return out
	case p.tcp && !p.is(rst) && c.happens(l.Reset):
		l.did.Reset++
		out = append(out, delivery{now, from, p.resetSender()})
		if p.is(syn) && !p.is(ack) {
			return out // the receiver has heard of no connection
		}
		packet = p.resetReceiver()
	case c.happens(l.Corrupt):
		l.did.Corrupted++
		packet = slices.Clone(packet)
		packet[c.rand.IntN(len(packet))] ^= 1 << c.rand.IntN(8)
	}
	if l.Rate > 0 {
		if l.free = max(l.free, now); l.free-now > backlog {
			l.did.Lost++
			return out
		}
		l.free += time.Duration(len(packet)) * time.Second / time.Duration(l.Rate)
		now = l.free
	}
	at := now + l.Delay
	if l.Jitter > 0 {
		at += time.Duration(c.rand.Int64N(int64(l.Jitter)))
	}
	if at = max(at, l.last); c.happens(l.Reorder) {
		l.did.Reordered++
		at += overtaken
	} else {
		l.last = at
	}
	l.did.Passed++
	out = append(out, delivery{at, to, packet})
	if c.happens(l.Duplicate) {
		l.did.Duplicated++
		out = append(out, delivery{at, to, packet})
	}
	return out
}

// happens draws no random number for an event that cannot happen.
func (c *core) happens(chance float64) bool { return chance > 0 && c.rand.Float64() < chance }

func (l *line) down(now time.Duration) bool {
	return l.Cut || l.Flap > 0 && (now-l.since)/l.Flap%2 == 0
}

//go:build linux && amd64

package kernel

import (
	"cmp"
	"time"

	"golang.org/x/sys/unix"
)

// This TCP has what the product depends on: order, a window, retransmission with growing pauses, resets,
// keep-alive probes and TCP_USER_TIMEOUT. It has no congestion control. Unix sockets use it too.
const (
	window      = 1 << 20
	segmentSize = 32 << 10
	firstSYN    = time.Second
	lastSYN     = 64 * time.Second
	firstRTO    = 200 * time.Millisecond
	lastRTO     = 120 * time.Second
	giveUp      = 924 * time.Second
)

var (
	optTimeout  = [2]int{unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT}
	optKeep     = [2]int{unix.SOL_SOCKET, unix.SO_KEEPALIVE}
	optIdle     = [2]int{unix.IPPROTO_TCP, unix.TCP_KEEPIDLE}
	optInterval = [2]int{unix.IPPROTO_TCP, unix.TCP_KEEPINTVL}
	optCount    = [2]int{unix.IPPROTO_TCP, unix.TCP_KEEPCNT}
)

// A stream is one end of a connection. In its counters the end of the data is one byte.
type stream struct {
	peer *sock

	in       []byte
	eof      bool
	received uint64

	out                  []byte // not acknowledged
	fin                  bool
	acked, sent, written uint64
	arrives              time.Duration // when the last segment will have arrived
	rto                  time.Duration
	since, heard         time.Duration // of the oldest unacknowledged byte; of the last packet from the peer
	armed, probing       bool
}

func (s *sock) way() path { return path{s.m, s.peer.m, [2]uint16{s.local.Port(), s.remote.Port()}} }

// syn tries to connect, again and again.
func (s *sock) syn(pause time.Duration) {
	if !s.connecting || s.gone {
		return
	}
	if pause > lastSYN {
		s.fail(unix.ETIMEDOUT)
		return
	}
	w := s.m.w
	w.at(w.Now()+pause, func() { s.syn(2 * pause) })
	there := path{s.m, w.machineAt(s.m, s.remote.Addr()), [2]uint16{s.local.Port(), s.remote.Port()}}
	w.send(there, 0, 0, func() {
		l := s.receiver(there.to, s.remote)
		refused := l == nil || !l.listening
		w.send(there.back(), 0, 0, func() {
			switch {
			case !s.connecting || s.gone:
			case refused || l.gone:
				s.fail(unix.ECONNREFUSED)
			default:
				s.join(l)
			}
		})
	})
}

// join connects s to a new socket in the backlog of l.
func (s *sock) join(l *sock) {
	c := l.p.newSock(s.domain, s.typ)
	c.local, c.remote, c.path, c.peer, s.peer, s.connecting = s.remote, s.local, l.path, s, c, false
	for _, o := range [][2]int{optTimeout, optKeep, optIdle, optInterval, optCount} {
		c.options[o] = l.options[o]
	}
	c.heard, s.heard = s.m.w.Now(), s.m.w.Now()
	l.backlog = append(l.backlog, c)
	c.probe()
	s.probe()
	l.tell(readable)
	s.tell(writable)
}

func (s *sock) fail(err errno) {
	if !s.gone {
		s.gone = true
		s.err = err
		s.connecting = false
		s.tell(readable)
		s.tell(writable)
	}
}

func (s *sock) timeout() time.Duration {
	return time.Duration(s.options[optTimeout]) * time.Millisecond
}

// probe sends keep-alive probes on a quiet connection.
func (s *sock) probe() {
	if s.probing || s.gone || s.peer == nil || s.options[optKeep] == 0 || s.domain == unix.AF_UNIX {
		return
	}
	w := s.m.w
	s.probing = true
	w.at(w.Now()+time.Second, func() {
		s.probing = false
		defer s.probe()
		idle := time.Duration(cmp.Or(s.options[optIdle], 7200)) * time.Second
		every := time.Duration(cmp.Or(s.options[optInterval], 75)) * time.Second
		switch quiet := w.Now() - s.heard; {
		case s.gone || s.acked < s.written || quiet < idle:
		case quiet > idle+time.Second && quiet >= cmp.Or(s.timeout(), idle+every*time.Duration(cmp.Or(s.options[optCount], 9))):
			s.fail(unix.ETIMEDOUT)
		case (quiet-idle)%every < time.Second:
			s.segment(s.acked, nil, false)
		}
	})
}

func (s *sock) write(b []byte) (int, errno) {
	switch {
	case s.gone || s.fin || s.peer == nil:
		return 0, cmp.Or(s.err, unix.EPIPE)
	case len(s.out)+len(s.peer.in) >= window:
		return 0, unix.EAGAIN
	}
	n := min(len(b), window-len(s.out)-len(s.peer.in))
	s.out = append(s.out, b[:n]...)
	s.written += uint64(n)
	s.m.w.note(s.out[len(s.out)-n:])
	s.transmit()
	return n, 0
}

func (s *sock) shutdown() {
	if !s.fin && !s.gone && s.peer != nil {
		s.fin = true
		s.written++
		s.transmit()
	}
}

// transmit sends what was not sent yet.
func (s *sock) transmit() {
	if s.sent == s.acked && s.rto == firstRTO {
		s.since = s.m.w.Now()
	}
	for from := int(min(s.sent-s.acked, uint64(len(s.out)))); ; from += segmentSize {
		to := min(from+segmentSize, len(s.out))
		s.segment(s.acked+uint64(from), s.out[from:to], s.fin && to == len(s.out))
		if to == len(s.out) {
			break
		}
	}
	s.sent = s.written
	s.arm()
}

// arm starts the timer for retransmission.
func (s *sock) arm() {
	if s.armed || s.gone || s.acked == s.written {
		return
	}
	s.armed = true
	w, acked, limit := s.m.w, s.acked, cmp.Or(s.timeout(), giveUp)
	w.at(min(max(w.Now(), s.arrives)+s.rto, s.since+limit), func() {
		s.armed = false
		switch {
		case s.gone || s.acked > acked:
			s.arm()
		case w.Now()-s.since >= limit:
			s.fail(unix.ETIMEDOUT)
		default:
			s.sent, s.rto = s.acked, min(2*s.rto, lastRTO)
			s.transmit()
		}
	})
}

func (s *sock) segment(seq uint64, data []byte, fin bool) {
	w, c, there := s.m.w, s.peer, s.way()
	s.arrives = w.send(there, len(data), s.arrives, func() {
		if w.resets(there) {
			c.fail(unix.ECONNRESET)
		}
		c.gone = c.gone || (len(data) > 0 && c.fin && len(c.descs) == 0)
		if c.gone {
			c.arrives = w.send(there.back(), 0, c.arrives, func() { s.fail(unix.ECONNRESET) })
			return
		}
		c.heard = w.Now()
		if end := seq + uint64(len(data)); seq <= c.received && c.received <= end && !c.eof {
			c.in = append(c.in, data[c.received-seq:]...)
			c.received, c.eof = end, fin
			if fin {
				c.received++
			}
			if len(data) > 0 || fin {
				c.tell(readable)
			}
		}
		if ack := c.received; len(w.faults) == 0 && s.m.on { // on good links nobody can tell that it takes no time
			s.acknowledged(ack)
		} else {
			w.send(there.back(), 0, 0, func() { s.acknowledged(ack) })
		}
	})
}

func (s *sock) acknowledged(ack uint64) {
	s.heard = s.m.w.Now()
	if ack > s.acked {
		full := len(s.out)+len(s.peer.in) >= window/2
		s.out = s.out[min(ack-s.acked, uint64(len(s.out))):]
		s.acked = ack
		s.sent = max(s.sent, ack)
		s.rto = firstRTO
		s.since = s.heard
		if full {
			s.tell(writable)
		}
	}
	if s.acked == s.written && s.fin && len(s.descs) == 0 {
		s.gone = true
	}
}

func (s *sock) read(b []byte) (int, errno) {
	switch {
	case len(s.in) > 0:
		if len(s.in)+len(s.peer.out) >= window/2 {
			s.peer.tell(writable)
		}
		n := copy(b, s.in)
		if n == len(s.in) {
			s.in = s.in[:0]
		} else {
			s.in = s.in[n:]
		}
		return n, 0
	case s.eof:
		return 0, 0
	case s.err != 0:
		return 0, s.err
	}
	return 0, unix.EAGAIN
}

func (s *sock) reset() {
	if !s.gone {
		s.gone = true
		s.m.w.send(s.way(), 0, s.arrives, func() { s.peer.fail(unix.ECONNRESET) })
	}
}

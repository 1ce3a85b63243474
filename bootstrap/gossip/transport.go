package gossip

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	maxStreams     = 64      // maximum number of incoming gossip streams at a time; an unauthenticated host can hold each one until it times out
	maxStreamBytes = 4 << 20 // maximum number of bytes read from one stream: memberlist reads up to 20 MiB before it checks the key
	packetSize     = 64 << 10
)

// ErrCut is the error of a connection through a [Gate] that is shut.
var ErrCut = errors.New("this node is partitioned")

// transport carries memberlist's packets and streams. It differs from memberlist's own transport in three ways.
// Shutdown ends all its work. Unauthenticated hosts can use only bounded resources. Its sockets are already bound, so a
// port in use is found before anything starts.
type transport struct {
	tcp       net.Listener
	udp       *net.UDPConn
	advertise netip.AddrPort
	gate      *Gate
	intercept func(packet []byte, from netip.AddrPort) bool // reports whether it handled the packet

	packets chan *memberlist.Packet
	streams chan net.Conn
	ctx     context.Context // ends with Shutdown
	cancel  context.CancelFunc
	wg      sync.WaitGroup

	mu       sync.Mutex
	conns    map[*stream]struct{}
	incoming int
	closed   bool
}

var _ memberlist.NodeAwareTransport = (*transport)(nil)

func newTransport(tcp net.Listener, udp *net.UDPConn, advertise netip.AddrPort, gate *Gate, intercept func([]byte, netip.AddrPort) bool) *transport {
	t := &transport{
		tcp:       tcp,
		udp:       udp,
		advertise: advertise,
		gate:      gate,
		intercept: intercept,
		packets:   make(chan *memberlist.Packet),
		streams:   make(chan net.Conn),
		conns:     map[*stream]struct{}{},
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.wg.Go(t.accept)
	t.wg.Go(t.receive)
	return t
}

func (t *transport) accept() {
	for {
		c, err := t.tcp.Accept()
		if err != nil {
			return
		}
		s, err := t.track(c, true)
		if err != nil {
			continue
		}
		select {
		case t.streams <- s:
		case <-t.ctx.Done():
			s.Close()
		}
	}
}

func (t *transport) receive() {
	buf := make([]byte, packetSize)
	for {
		n, from, err := t.udp.ReadFromUDPAddrPort(buf)
		at := time.Now()
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				return
			}
			continue // for example an ICMP error for an earlier packet
		}
		if n == 0 || t.gate.dropsPackets() || t.intercept(buf[:n], from) {
			continue
		}
		p := &memberlist.Packet{Buf: append([]byte(nil), buf[:n]...), From: net.UDPAddrFromAddrPort(unmap(from)), Timestamp: at}
		select {
		case t.packets <- p:
		case <-t.ctx.Done():
			return
		}
	}
}

// FinalAdvertiseAddr returns our own address. memberlist calls it each time it announces that address.
func (t *transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return t.advertise.Addr().AsSlice(), int(t.advertise.Port()), nil
}

func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packets }
func (t *transport) StreamCh() <-chan net.Conn           { return t.streams }

func (t *transport) WriteTo(b []byte, addr string) (time.Time, error) {
	return t.WriteToAddress(b, memberlist.Address{Addr: addr})
}

func (t *transport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	to, err := netip.ParseAddrPort(a.Addr)
	if err != nil {
		return time.Time{}, fmt.Errorf("read address: %w", err)
	}
	err = t.send(b, to)
	return time.Now(), err
}

func (t *transport) send(b []byte, to netip.AddrPort) error {
	if t.gate.dropsPackets() {
		return nil
	}
	_, err := t.udp.WriteToUDPAddrPort(b, unmap(to))
	return err
}

func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

func (t *transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if t.gate.IsShut() {
		return nil, ErrCut
	}
	d := net.Dialer{Timeout: timeout}
	c, err := d.DialContext(t.ctx, "tcp", a.Addr)
	if err != nil {
		return nil, err
	}
	return t.track(c, false)
}

// Shutdown closes the sockets and every stream and waits for the goroutines.
func (t *transport) Shutdown() error {
	t.cancel()
	t.mu.Lock()
	t.closed = true
	conns := make([]*stream, 0, len(t.conns))
	for s := range t.conns {
		conns = append(conns, s)
	}
	t.mu.Unlock()
	err := errors.Join(t.tcp.Close(), t.udp.Close())
	for _, s := range conns {
		s.Close()
	}
	t.wg.Wait()
	return err
}

func (t *transport) track(c net.Conn, incoming bool) (*stream, error) {
	s := &stream{Conn: c, t: t, incoming: incoming, remaining: maxStreamBytes}
	t.mu.Lock()
	ok := !t.closed && (!incoming || t.incoming < maxStreams)
	if ok {
		t.conns[s] = struct{}{}
		if incoming {
			t.incoming++
		}
	}
	t.mu.Unlock()
	if !ok {
		c.Close()
		return nil, net.ErrClosed
	}
	if !t.gate.Add(c) {
		s.Close()
		return nil, ErrCut
	}
	return s, nil
}

// stream is one tracked connection.
type stream struct {
	net.Conn
	t         *transport
	incoming  bool
	remaining int // bytes that may still be read
	once      sync.Once
}

func (s *stream) Read(b []byte) (int, error) {
	if s.remaining <= 0 {
		return 0, fmt.Errorf("read gossip stream: more than %d bytes: %w", maxStreamBytes, io.ErrShortBuffer)
	}
	n, err := s.Conn.Read(b[:min(len(b), s.remaining)])
	s.remaining -= n
	return n, err
}

func (s *stream) Close() error {
	s.once.Do(func() {
		s.t.gate.Forget(s.Conn)
		s.t.mu.Lock()
		defer s.t.mu.Unlock()
		if _, ok := s.t.conns[s]; ok {
			delete(s.t.conns, s)
			if s.incoming {
				s.t.incoming--
			}
		}
	})
	return s.Conn.Close()
}

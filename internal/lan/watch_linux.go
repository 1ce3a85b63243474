package lan

import (
	"encoding/binary"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A Kind is the type of request that a machine has replied to.
type Kind byte

const (
	Ping    Kind = iota + 1 // of the client's kernel, which sends it to the machine in its cache of neighbours
	Probe                   // a ping in a broadcast frame, which all machines get
	Resolve                 // ARP, or a neighbour solicitation
)

// A Reply is a packet in which a machine claims an address.
type Reply struct {
	At      time.Time
	Machine int
	Address netip.Addr
	Kind    Kind
	round   uint32 // of a ping or a probe
}

// A Watch periodically sends all three kinds of request to some addresses.
type Watch struct {
	packets   *os.File
	pings     [2]net.PacketConn // IPv4 and IPv6
	ifindexes []int
	stop      chan struct{}
	running   sync.WaitGroup

	mu      sync.Mutex
	replies []Reply
}

// Watch starts probing the addresses, with that pause between rounds. The caller closes the result.
func (l *LAN) Watch(pause time.Duration, addresses ...netip.Addr) (w *Watch, err error) {
	w = &Watch{stop: make(chan struct{})}
	l.client.Do(func() { err = w.open() })
	if err != nil {
		return nil, err
	}
	raw, err := w.packets.SyscallConn()
	if err != nil {
		return nil, err
	}
	w.running.Go(func() { w.listen(raw, addresses) })
	w.running.Go(func() {
		for round := uint32(0); ; round++ {
			for _, a := range addresses {
				w.probe(raw, a, round)
			}
			select {
			case <-time.After(pause):
			case <-w.stop:
				return
			}
		}
	})
	return w, nil
}

func (w *Watch) open() error {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, int(htons(unix.ETH_P_ALL)))
	if err != nil {
		return err
	}
	w.packets = os.NewFile(uintptr(fd), "packets")
	for i, network := range []string{"ip4:1", "ip6:58"} {
		if w.pings[i], err = net.ListenPacket(network, ""); err != nil {
			return err
		}
		card, err := net.InterfaceByName([]string{"lan0", "lan1"}[i])
		if err != nil {
			return err
		}
		w.ifindexes = append(w.ifindexes, card.Index)
	}
	return unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1)
}

// Close stops probing.
func (w *Watch) Close() {
	close(w.stop)
	w.packets.Close()
	w.running.Wait()
	w.pings[0].Close()
	w.pings[1].Close()
}

// Since returns the answers after that time, in order.
func (w *Watch) Since(t time.Time) []Reply {
	w.mu.Lock()
	defer w.mu.Unlock()
	i, _ := slices.BinarySearchFunc(w.replies, t, func(a Reply, t time.Time) int { return a.At.Compare(t) })
	return slices.Clone(w.replies[i:])
}

// CountDuplicates counts the probes that two machines have answered.
func CountDuplicates(replies []Reply) (n int) {
	first := map[Reply]int{}
	for _, a := range replies {
		probe := Reply{Address: a.Address, round: a.round}
		if m, ok := first[probe]; a.Kind == Probe && !ok {
			first[probe] = a.Machine
		} else if a.Kind == Probe && m != a.Machine {
			n++
		}
	}
	return n
}

// CountLost counts the pings that nobody has answered, between the first and the last one that somebody has. The answers
// must be for one address.
func CountLost(replies []Reply) (lost, sent int) {
	var rounds []uint32
	for _, a := range replies {
		if a.Kind == Ping {
			rounds = append(rounds, a.round)
		}
	}
	if len(rounds) == 0 {
		return 0, 0
	}
	slices.Sort(rounds)
	sent = int(rounds[len(rounds)-1]-rounds[0]) + 1
	return sent - len(slices.Compact(rounds)), sent
}

func (w *Watch) probe(raw syscall.RawConn, a netip.Addr, round uint32) {
	echo := func(request byte, kind Kind) []byte {
		return binary.BigEndian.AppendUint32([]byte{request, 0, 0, 0, 0, byte(kind), 0, 0}, round)
	}
	broadcast := func(protocol uint16, packet []byte) {
		for _, card := range w.ifindexes {
			to := &unix.SockaddrLinklayer{Protocol: htons(protocol), Ifindex: card, Halen: 6, Addr: [8]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}}
			raw.Control(func(fd uintptr) { _ = unix.Sendto(int(fd), packet, 0, to) })
		}
	}
	ping := func(c net.PacketConn, packet []byte) {
		var to unix.Sockaddr = &unix.SockaddrInet6{Addr: a.As16()}
		if a.Is4() {
			to = &unix.SockaddrInet4{Addr: a.As4()}
		}
		if socket, err := c.(syscall.Conn).SyscallConn(); err == nil { // it must not wait: it fills up while no machine is known
			socket.Control(func(fd uintptr) { _ = unix.Sendto(int(fd), packet, unix.MSG_DONTWAIT, to) })
		}
	}
	if a.Is4() {
		from := netip.MustParseAddr(clientIPv4).AsSlice()
		head := slices.Concat([]byte{0x45, 0, 0, 32, 0, 0, 0, 0, 64, unix.IPPROTO_ICMP, 0, 0}, from, a.AsSlice())
		broadcast(unix.ETH_P_IP, append(withChecksum(head, 10, nil), withChecksum(echo(8, Probe), 2, nil)...))
		broadcast(unix.ETH_P_ARP, slices.Concat([]byte{0, 1, 8, 0, 6, 4, 0, 1}, unusedMAC, make([]byte, 4), make([]byte, 6), a.AsSlice()))
		ping(w.pings[0], withChecksum(echo(8, Ping), 2, nil))
		return
	}
	send := func(body []byte) {
		ends := slices.Concat(netip.MustParseAddr(clientIPv6).AsSlice(), a.AsSlice())
		size := []byte{0, byte(len(body))}
		pseudoHeader := slices.Concat(ends, size, []byte{0, unix.IPPROTO_ICMPV6})
		header := slices.Concat([]byte{0x60, 0, 0, 0}, size, []byte{unix.IPPROTO_ICMPV6, 255}, ends)
		broadcast(unix.ETH_P_IPV6, slices.Concat(header, withChecksum(body, 2, pseudoHeader)))
	}
	send(echo(128, Probe))
	send(append([]byte{135, 0, 0, 0, 0, 0, 0, 0}, a.AsSlice()...))
	ping(w.pings[1], echo(128, Ping))
}

// unusedMAC sends the ARP requests, so that the client's cache learns of a move only by an announcement. No port has
// that address, so the switch floods the replies.
var unusedMAC = []byte{2, 0, 0, 0, 0, 0xc9}

func (w *Watch) listen(raw syscall.RawConn, addresses []netip.Addr) {
	packet := make([]byte, 128)
	raw.Read(func(fd uintptr) bool {
		for {
			_, from, err := unix.Recvfrom(int(fd), packet, 0)
			if err != nil {
				return false
			}
			link := from.(*unix.SockaddrLinklayer)
			if a := parse(htons(link.Protocol), packet); a.Kind != 0 && slices.Contains(addresses, a.Address) {
				w.mu.Lock()
				a.At, a.Machine = time.Now(), int(link.Addr[5])
				w.replies = append(w.replies, a)
				w.mu.Unlock()
			}
		}
	})
}

func parse(protocol uint16, p []byte) (a Reply) {
	var source, icmp []byte
	switch {
	case protocol == unix.ETH_P_ARP:
		source, a.Kind = p[14:18], Resolve
	case protocol == unix.ETH_P_IP && p[9] == unix.IPPROTO_ICMP && p[20] == 0:
		source, icmp = p[12:16], p[20:]
	case protocol == unix.ETH_P_IPV6 && p[6] == unix.IPPROTO_ICMPV6 && p[40] == 129:
		source, icmp = p[8:24], p[40:]
	case protocol == unix.ETH_P_IPV6 && p[6] == unix.IPPROTO_ICMPV6 && p[40] == 136:
		source, a.Kind = p[48:64], Resolve
	}
	if icmp != nil {
		a.Kind, a.round = Kind(icmp[5]), binary.BigEndian.Uint32(icmp[8:])
	}
	a.Address, _ = netip.AddrFromSlice(source)
	return a
}

// withChecksum writes the Internet checksum of pseudoHeader and b into b.
func withChecksum(b []byte, at int, pseudoHeader []byte) []byte {
	var sum uint32
	for word := range slices.Chunk(slices.Concat(pseudoHeader, b), 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
	}
	sum = sum>>16 + sum&0xffff
	binary.BigEndian.PutUint16(b[at:], ^uint16(sum+sum>>16))
	return b
}

// htons converts between the byte orders of the network and of this machine.
func htons(n uint16) uint16 {
	return binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, n))
}

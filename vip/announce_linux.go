package vip

import (
	"encoding/binary"
	"net/netip"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// announce tells the neighbours that the addresses are at this device. Otherwise they would send to the former
// holder for up to a minute. It reports no error: the gate drops a late packet, and another one follows soon.
func (m *machine) announce(dev link, prefixes []netip.Prefix) {
	for _, p := range prefixes {
		if a := p.Addr(); a.Is4() {
			sendFrame(m.packets, dev.index, [8]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}, unix.ETH_P_ARP, gratuitousARP(a, dev.mac))
		} else {
			sendFrame(m.packets, dev.index, [8]byte{0x33, 0x33, 0, 0, 0, 1}, unix.ETH_P_IPV6, neighbourAdvertisement(a, dev.mac, dev.router))
		}
	}
}

// sendFrame sends a packet to a MAC address, through a packet socket and the device with that index.
func sendFrame(socket *os.File, index uint32, to [8]byte, protocol uint16, packet []byte) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return
	}
	raw.Control(func(fd uintptr) {
		_ = unix.Sendto(int(fd), packet, unix.MSG_DONTWAIT, &unix.SockaddrLinklayer{
			Protocol: binary.NativeEndian.Uint16(bigEndian(protocol)),
			Ifindex:  int(index),
			Halen:    6,
			Addr:     to,
		})
	})
}

// checksum returns the Internet checksum (RFC 1071) of an even number of bytes.
func checksum(b []byte) uint16 {
	var sum uint32
	for word := range slices.Chunk(b, 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
	}
	sum = sum>>16 + sum&0xffff
	return ^uint16(sum + sum>>16)
}

func bigEndian(n uint16) []byte { return binary.BigEndian.AppendUint16(nil, n) }

// gratuitousARP returns an announcement of RFC 5227: a request for the sender's own address.
func gratuitousARP(a netip.Addr, mac [6]byte) []byte {
	const request = 1
	return slices.Concat(bigEndian(unix.ARPHRD_ETHER), bigEndian(unix.ETH_P_IP), []byte{6, 4},
		bigEndian(request), mac[:], a.AsSlice(), make([]byte, 6), a.AsSlice())
}

// neighbourAdvertisement returns an unsolicited advertisement of RFC 4861, with its IPv6 header. Its source is
// the address itself, so that the gate applies. Without the flag of a router, neighbours would drop their routes
// through the address.
func neighbourAdvertisement(a netip.Addr, mac [6]byte, router bool) []byte {
	const advertisement, isRouter, overrides, targetMAC, hops = 136, 0x80, 0x20, 2, 255
	flags := byte(overrides)
	if router {
		flags |= isRouter
	}
	ends := slices.Concat(a.AsSlice(), netip.IPv6LinkLocalAllNodes().AsSlice())
	body := slices.Concat([]byte{advertisement, 0, 0, 0, flags, 0, 0, 0}, a.AsSlice(), []byte{targetMAC, 1}, mac[:])
	binary.BigEndian.PutUint16(body[2:], checksum(slices.Concat(ends, bigEndian(uint16(len(body))), bigEndian(unix.IPPROTO_ICMPV6), body)))
	return slices.Concat([]byte{6 << 4, 0, 0, 0}, bigEndian(uint16(len(body))), []byte{unix.IPPROTO_ICMPV6, hops}, ends, body)
}

package nameserver

import (
	"net"
	"net/netip"
	"strings"
	"sync"

	"github.com/miekg/dns"
)

// The largest answers over UDP, in bytes. The sender of a datagram may be forged, so that the answer hits
// somebody else. Large answers therefore go only to addresses that the internet does not route. HAProxy
// needs them, since it never asks again over TCP.
const (
	publicDatagram  = 1232
	privateDatagram = 16 << 10
)

var sharedRange = netip.MustParsePrefix("100.64.0.0/10") // not routed either; VPNs use it

// An asker is the sender of a query.
type asker struct {
	addr netip.Addr
	udp  bool
	room int // how many bytes the answer may have
}

func askerOf(from net.Addr, r *dns.Msg) asker {
	udp, ok := from.(*net.UDPAddr)
	if !ok {
		return asker{addr: from.(*net.TCPAddr).AddrPort().Addr().Unmap(), room: dns.MaxMsgSize}
	}
	a := asker{addr: udp.AddrPort().Addr().Unmap(), udp: true, room: dns.MinMsgSize}
	if opt := r.IsEdns0(); opt != nil {
		most := publicDatagram
		if a.addr.IsLoopback() || a.addr.IsPrivate() || a.addr.IsLinkLocalUnicast() || sharedRange.Contains(a.addr) {
			most = privateDatagram
		}
		a.room = max(a.room, min(int(opt.UDPSize()), most))
	}
	return a
}

// A viewpoint translates loopback addresses for one asker. On another machine, or in a container, such an
// address would lead to the asker itself.
type viewpoint struct {
	local   func() bool       // the asker is on this machine, and has its loopback interface
	machine func() netip.Addr // this machine's address for the asker; loopback or invalid if it has no other
}

func (z *zone) viewpointOf(a asker) viewpoint {
	facing := sync.OnceValue(func() netip.Addr { return z.facing(a.addr) })
	return viewpoint{
		local: func() bool { return a.addr.IsLoopback() || facing() == a.addr.WithZone("") },
		machine: sync.OnceValue(func() netip.Addr {
			// A forwarder on loopback may ask for a container, so prefer an address that works for all.
			for _, ip := range []netip.Addr{z.cluster.ownAddress(), z.self} {
				if ip.IsValid() && !ip.IsLoopback() {
					return ip
				}
			}
			return facing()
		}),
	}
}

// facing returns the address from which this machine would send to ip. It sends nothing.
func facing(ip netip.Addr) netip.Addr {
	c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(ip, usualPort)))
	if err != nil {
		return netip.Addr{}
	}
	defer c.Close()
	return c.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap().WithZone("")
}

// tell returns what the asker is told for ip, an address of the endpoint e. It returns false if the asker
// cannot reach the endpoint.
//
// Debian's /etc/hosts gives a machine's own name the address 127.0.1.1. Such a name means the machine. But an
// instance that is registered as 127.0.0.1 or localhost listens only there.
func (v viewpoint) translate(e endpoint, ip netip.Addr) (netip.Addr, bool) {
	if !ip.IsLoopback() {
		return ip, true
	}
	host := strings.TrimSuffix(e.host, ".")
	if e.machine || (host != "" && !strings.Contains("."+host+".", "localhost.")) {
		if own := v.machine(); own.IsValid() && !own.IsLoopback() {
			return own, true
		}
	}
	return ip, v.local()
}

package hostaddr

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
)

// Source returns the source address of packets to a destination. It connects a UDP socket, which consults the routing
// table and sends nothing. It rejects a virtual IP, which may move to another machine.
func Source(to netip.AddrPort) (netip.Addr, error) {
	c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to))
	if err != nil {
		return netip.Addr{}, err
	}
	defer c.Close()
	source := c.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
	if !source.IsLoopback() && !IsOwn(source.WithZone("")) {
		return netip.Addr{}, fmt.Errorf("packets would leave from %s, which is a virtual IP or about to expire", source)
	}
	return source, nil
}

// DefaultRouteProbes returns an IPv4 and an IPv6 destination for [Source] to which only a default route leads, because
// they are reserved for documentation.
func DefaultRouteProbes() []netip.AddrPort {
	return []netip.AddrPort{netip.MustParseAddrPort("192.0.2.1:9"), netip.MustParseAddrPort("[2001:db8::1]:9")}
}

// OnLink reports whether the address is in the subnet of one of this machine's interfaces.
func OnLink(a netip.Addr) bool {
	assigned, _ := net.InterfaceAddrs() // after an error the list is empty
	return slices.ContainsFunc(toPrefixes(assigned), func(p netip.Prefix) bool { return p.Contains(a) })
}

// Global returns the addresses of [Own] that other machines can use. It returns none if they cannot be listed.
func Global() []netip.Addr {
	own, _ := Own()
	return slices.DeleteFunc(own, func(a netip.Addr) bool { return !a.IsGlobalUnicast() })
}

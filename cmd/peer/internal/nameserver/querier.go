package nameserver

import (
	"net"
	"net/netip"
	"strings"
	"sync"

	"github.com/miekg/dns"
)

// Maximum sizes of UDP responses, in bytes. A source address may be spoofed for an amplification attack, so large
// responses go only to addresses that the internet does not route. HAProxy needs them, since it never retries over TCP.
const (
	maxPublicUDPSize  = 1232
	maxPrivateUDPSize = 16 << 10
)

var sharedRange = netip.MustParsePrefix("100.64.0.0/10") // not routed either; VPNs use it

// A querier is the sender of a query.
type querier struct {
	addr    netip.Addr
	udp     bool
	maxSize int // of the response, in bytes
}

func newQuerier(from net.Addr, r *dns.Msg) querier {
	udp, ok := from.(*net.UDPAddr)
	if !ok {
		return querier{addr: from.(*net.TCPAddr).AddrPort().Addr().Unmap(), maxSize: dns.MaxMsgSize}
	}
	q := querier{addr: udp.AddrPort().Addr().Unmap(), udp: true, maxSize: dns.MinMsgSize}
	if opt := r.IsEdns0(); opt != nil {
		limit := maxPublicUDPSize
		if q.addr.IsLoopback() || q.addr.IsPrivate() || q.addr.IsLinkLocalUnicast() || sharedRange.Contains(q.addr) {
			limit = maxPrivateUDPSize
		}
		q.maxSize = max(q.maxSize, min(int(opt.UDPSize()), limit))
	}
	return q
}

// A clientView translates loopback addresses for one querier. On another machine, or in a container, such an address
// would lead to the querier itself.
type clientView struct {
	isLocal     func() bool       // the querier is on this machine, and has its loopback interface
	machineAddr func() netip.Addr // this machine's address for the querier; loopback or invalid if it has no other
}

func (z *zone) viewFor(q querier) clientView {
	source := sync.OnceValue(func() netip.Addr { return z.sourceAddrFor(q.addr) })
	return clientView{
		isLocal: func() bool { return q.addr.IsLoopback() || source() == q.addr.WithZone("") },
		machineAddr: sync.OnceValue(func() netip.Addr {
			// A forwarder on loopback may ask for a container, so prefer an address that works for all.
			for _, ip := range []netip.Addr{z.cluster.ownAddress(), z.self} {
				if ip.IsValid() && !ip.IsLoopback() {
					return ip
				}
			}
			return source()
		}),
	}
}

// sourceAddrFor returns the address from which this machine would send to ip. It sends nothing.
func sourceAddrFor(ip netip.Addr) netip.Addr {
	c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(ip, defaultPort)))
	if err != nil {
		return netip.Addr{}
	}
	defer c.Close()
	return c.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap().WithZone("")
}

// translate returns the address to publish for ip, an address of the endpoint e. It returns false if the querier cannot
// reach the endpoint.
//
// Debian's /etc/hosts gives a machine's own name the address 127.0.1.1. Such a name means the machine. But an
// instance that is registered as 127.0.0.1 or localhost listens only there.
func (v clientView) translate(e endpoint, ip netip.Addr) (netip.Addr, bool) {
	if !ip.IsLoopback() {
		return ip, true
	}
	host := strings.TrimSuffix(e.host, ".")
	if e.machine || (host != "" && !strings.Contains("."+host+".", "localhost.")) {
		if own := v.machineAddr(); own.IsValid() && !own.IsLoopback() {
			return own, true
		}
	}
	return ip, v.isLocal()
}

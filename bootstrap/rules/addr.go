package rules

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"github.com/quorate/quorate/internal/problem"
)

// ErrPort is wrapped by the errors about a port that cannot be opened.
var ErrPort = errors.New("bootstrap: port not available")

// Check refuses ports that are out of range or used twice.
func (p Ports) Check() error {
	seen := map[int]string{}
	for _, e := range []struct {
		what string
		port int
	}{{"gossip", p.Gossip}, {"cluster RPC", p.RPC}, {"raft", p.Raft}, {"client", p.Client}} {
		if e.port < 0 || e.port > 65535 {
			return &problem.Error{
				Problem: problem.Problem{
					Code: "port",
					What: fmt.Sprintf("the %s port cannot be %d", e.what, e.port),
					Why:  "a port must be from 1 to 65535, or 0 to let the node choose a free port and keep it",
					Do:   `correct "base_port" or "ports"`,
				},
				Err: ErrPort,
			}
		}
		if other, ok := seen[e.port]; ok && e.port != 0 {
			return &problem.Error{
				Problem: problem.Problem{
					Code: "port",
					What: fmt.Sprintf("the %s port and the %s port are both %d", other, e.what, e.port),
					Why:  "each needs its own port",
					Do:   `correct "base_port" or "ports"`,
				},
				Err: ErrPort,
			}
		}
		seen[e.port] = e.what
	}
	return nil
}

// Unusable returns why other nodes cannot reach a machine at the address a, and what the operator should do. Both
// results are empty if the address is usable.
func Unusable(a netip.Addr) (why, do string) {
	const advice = "write the address at which the other machines reach this one (ip -brief address)"
	switch {
	case a.Zone() != "" || a.IsLinkLocalUnicast():
		return "a link-local address is valid on one link only, and its zone has no meaning on another host",
			"give the machine a static, DHCP or unique local (fd00::/8) address and write that"
	case a.IsUnspecified():
		return "the unspecified address names no particular machine", advice
	case a.IsMulticast() || a == netip.AddrFrom4([4]byte{255, 255, 255, 255}):
		return "it is a multicast or broadcast address", advice
	}
	return "", ""
}

// Reachable reports whether a node may advertise the address a to other nodes; see Unusable.
func Reachable(a netip.AddrPort) bool {
	why, _ := Unusable(a.Addr().Unmap())
	return a.IsValid() && a.Port() != 0 && why == ""
}

// Respell rewrites the IP address of a peer URL in another notation: an IPv4 address in IPv4-mapped form, an IPv6
// address with all its zeros.
//
// Two members that have swapped addresses need Respell to publish their new URLs, because etcd refuses a URL that
// another member still has. etcd compares URLs as strings, so it accepts the same address in the other notation.
func Respell(url string) string {
	scheme, at, ok := splitURL(url)
	if !ok {
		return url
	}
	if at.Addr().Is4() {
		return scheme + "://" + netip.AddrPortFrom(netip.AddrFrom16(at.Addr().As16()), at.Port()).String()
	}
	return fmt.Sprintf("%s://[%s]:%d", scheme, at.Addr().StringExpanded(), at.Port())
}

// SameURL reports whether two peer URLs are equal, or differ only in the notation that [Respell] produces.
func SameURL(a, b string) bool {
	return a == b || (strings.Contains(a, "[") && a == Respell(b)) || (strings.Contains(b, "[") && b == Respell(a))
}

func splitURL(url string) (scheme string, at netip.AddrPort, ok bool) {
	scheme, host, _ := strings.Cut(url, "://")
	at, err := netip.ParseAddrPort(host)
	return scheme, at, err == nil
}

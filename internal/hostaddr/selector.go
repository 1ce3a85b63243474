package hostaddr

import (
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
)

// A Selector selects this machine's addresses by interface or by subnet. The zero value is not valid.
type Selector struct {
	device string
	subnet netip.Prefix
}

const maxDeviceName = 15 // Linux's IFNAMSIZ, without the final NUL

// deviceName matches the usual interface names, such as wg0 and eth0.100, but no IP address and no qualified host name.
var deviceName = regexp.MustCompile(`^[A-Za-z][\w-]*(\.\d+)*$`)

// ParseSelector parses an interface name or a CIDR subnet. The interface need not exist yet, unless its name is
// unusual. For any other text the result is not valid.
func ParseSelector(text string) Selector {
	if subnet, err := netip.ParsePrefix(text); err == nil {
		return Selector{subnet: subnet.Masked()}
	}
	_, err := netip.ParseAddr(text)
	if err == nil || text == "" || len(text) > maxDeviceName || strings.EqualFold(text, "localhost") {
		return Selector{}
	}
	if !deviceName.MatchString(text) {
		if _, err := net.InterfaceByName(text); err != nil {
			return Selector{}
		}
	}
	return Selector{device: text}
}

// IsValid reports whether s names an interface or a subnet.
func (s Selector) IsValid() bool { return s != Selector{} }

// Subnet returns the subnet, or the zero Prefix if s names an interface.
func (s Selector) Subnet() netip.Prefix { return s.subnet }

// String returns a phrase for messages, such as "on the interface wg0".
func (s Selector) String() string {
	if s.subnet.IsValid() {
		return "in the subnet " + s.subnet.String()
	}
	return "on the interface " + s.device
}

// Addrs returns the addresses of [Selector.Tiers], the best first.
func (s Selector) Addrs() []netip.Addr {
	tiers := s.Tiers()
	return slices.Concat(tiers[:]...)
}

// Tiers returns the selected addresses in three groups: the stable ones, the temporary and deprecated ones, and those of
// interfaces without a carrier. Each group has the kernel's order, which on Linux begins with the primary IPv4 address.
//
// It omits interfaces that are down, and virtual, tentative, duplicate and link-local addresses. It omits loopback
// addresses unless there is nothing else on the interface, or the subnet has only those.
func (s Selector) Tiers() (tiers [3][]netip.Addr) {
	all, _ := list() // after an error the lists are empty
	devices, _ := net.Interfaces()
	var loopback []netip.Addr
	for _, a := range all {
		i := slices.IndexFunc(devices, func(d net.Interface) bool { return d.Index == a.device })
		isUsable := i >= 0 && devices[i].Flags&net.FlagUp != 0 && !a.unusable
		if !isUsable || (devices[i].Name != s.device && !s.subnet.Contains(a.addr)) {
			continue
		}
		switch {
		case a.addr.IsLoopback() && (s.device != "" || s.subnet.Addr().IsLoopback()):
			loopback = append(loopback, a.addr)
		case !a.addr.IsGlobalUnicast():
		case devices[i].Flags&net.FlagRunning == 0:
			tiers[2] = append(tiers[2], a.addr)
		case a.shortLived:
			tiers[1] = append(tiers[1], a.addr)
		default:
			tiers[0] = append(tiers[0], a.addr)
		}
	}
	if len(slices.Concat(tiers[:]...)) == 0 {
		tiers[0] = loopback
	}
	return tiers
}

func toPrefixes(addrs []net.Addr) []netip.Prefix {
	var prefixes []netip.Prefix
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			prefixes = append(prefixes, p)
		}
	}
	return prefixes
}

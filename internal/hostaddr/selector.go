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

// Addrs returns the selected addresses in the kernel's order, which on Linux begins with the primary IPv4 address. It
// omits virtual IPs and link-local addresses, and loopback addresses unless there is nothing else on the interface, or
// the subnet has only those.
func (s Selector) Addrs() []netip.Addr {
	own, _ := Own() // after an error the list is empty
	if s.subnet.IsValid() {
		return slices.DeleteFunc(own, func(a netip.Addr) bool {
			usable := a.IsGlobalUnicast() || s.subnet.Addr().IsLoopback()
			return !usable || !s.subnet.Contains(a)
		})
	}
	device, err := net.InterfaceByName(s.device)
	if err != nil {
		return nil
	}
	assigned, _ := device.Addrs()
	var global, loopback []netip.Addr
	for _, p := range toPrefixes(assigned) {
		switch a := p.Addr(); {
		case a.IsLoopback():
			loopback = append(loopback, a)
		case a.IsGlobalUnicast() && slices.Contains(own, a):
			global = append(global, a)
		}
	}
	if len(global) == 0 {
		return loopback
	}
	return global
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

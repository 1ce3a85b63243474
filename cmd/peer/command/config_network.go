package command

import (
	"net/netip"
	"slices"

	"github.com/quorate/quorate/internal/hostaddr"
)

// warnOfNetwork warns of network settings with which the node would start, but not reach the other nodes.
func (c *call) warnOfNetwork(s *daemonConfig) {
	if selector := hostaddr.ParseSelector(s.Advertise); selector.IsValid() && len(selector.Addrs()) == 0 {
		c.logf("warning: this machine has no usable address %s, which advertise names; the node will wait for one", selector)
	}
	if warning := listenWarning(s.Listen, s.Advertise); warning != "" {
		c.logf("warning: %s", warning)
	}
}

// listenWarning returns a warning if the node would advertise a local address on which it does not listen, or "".
// An advertised address that is not local may be forwarded by a NAT.
func listenWarning(listen, advertise string) string {
	bound, err := netip.ParseAddr(listen)
	if err != nil || bound.IsUnspecified() {
		return ""
	}
	var local []netip.Addr
	if selector := hostaddr.ParseSelector(advertise); selector.IsValid() {
		local = selector.Addrs()
	} else if addr, err := netip.ParseAddr(advertise); err == nil && hostaddr.IsOwn(addr) {
		local = []netip.Addr{addr.Unmap()}
	}
	if len(local) == 0 || slices.Contains(local, bound.Unmap()) {
		return ""
	}
	return "the other nodes would connect to " + local[0].String() + ", but this node listens only on " + listen + `; remove "listen", or correct "advertise"`
}

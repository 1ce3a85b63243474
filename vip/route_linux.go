package vip

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

// A routeCheck notices when the device loses its route to the subnet of a virtual IP. Beside an own address the virtual
// IP is a /32 or /128 and brings no route, so the machine would receive requests and be unable to respond.
//
// Only a loss counts. Where a plain lookup never found the route, as with policy routing, the own address is enough. A
// virtual IP whose subnet the device never had is not checked.
type routeCheck struct {
	device  string
	subnets map[netip.Addr]netip.Prefix // by virtual IP: the subnet of the device's latest own address beside it
	routed  map[netip.Prefix]bool       // the subnets to which the device has had a route
}

// run returns an error if the device, which has that interface index, has lost a route.
func (c *routeCheck) run(m *machine, device string, index uint32) error {
	if c.device != device {
		*c = routeCheck{device: device, subnets: map[netip.Addr]netip.Prefix{}, routed: map[netip.Prefix]bool{}}
	}
	all, err := m.stableAddresses()
	if err != nil {
		return nil // updatePlacement reports a persistent failure
	}
	for _, virtual := range m.addresses {
		own := slices.IndexFunc(all, func(a deviceAddr) bool { return a.index == index && !a.isVirtual() && a.Contains(virtual) })
		if own >= 0 {
			c.subnets[virtual] = all[own].Masked()
		}
		subnet, known := c.subnets[virtual]
		switch {
		case !known:
		case m.hasRoute(index, neighbourIn(subnet, all)):
			c.routed[subnet] = true
		case c.routed[subnet] || own < 0:
			return fmt.Errorf("%s has lost its route to %v, so responses would not reach clients", device, subnet)
		}
	}
	return nil
}

// neighbourIn returns an address of the subnet, if possible one that is not local.
func neighbourIn(subnet netip.Prefix, local []deviceAddr) netip.Addr {
	for addr := subnet.Addr().Next(); subnet.Contains(addr); addr = addr.Next() {
		if !slices.ContainsFunc(local, func(a deviceAddr) bool { return a.Addr() == addr }) {
			return addr
		}
	}
	return subnet.Addr()
}

// hasRoute reports whether a route leads to the destination through that interface. In doubt it returns true.
func (m *machine) hasRoute(index uint32, to netip.Addr) bool {
	family := byte(unix.AF_INET)
	if to.Is6() {
		family = unix.AF_INET6
	}
	// Without RTM_F_FIB_MATCH, IPv4 assumes that any destination is on the given interface's link.
	header := slices.Concat([]byte{family, byte(to.BitLen()), 0, 0, 0, 0, 0, 0}, hostOrder(unix.RTM_F_FIB_MATCH))
	_, err := m.routeRequest(unix.RTM_GETROUTE, 0, header, attr(unix.RTA_DST, to.AsSlice()), attr(unix.RTA_OIF, hostOrder(index)))
	return !errors.Is(err, unix.ENETUNREACH) && !errors.Is(err, unix.EHOSTUNREACH)
}

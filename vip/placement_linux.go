package vip

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/quorate/quorate/internal/problem"
)

// A placement says where the addresses go. It is replaced as a whole, and never changed.
type placement struct {
	device   string         // empty until one is found
	prefixes []netip.Prefix // as they are put on the device
}

// hasSubnet reports whether an address brings a route to its subnet.
func (p placement) hasSubnet() bool {
	return slices.ContainsFunc(p.prefixes, func(p netip.Prefix) bool { return !p.IsSingleIP() })
}

// hostPrefix returns the prefix that has only this address: /32 or /128.
func hostPrefix(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }

var errNoIPv6 = fmt.Errorf("IPv6 is disabled: %w", ErrUnsupported)

func (m *machine) placement() placement {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.placed
}

// updatePlacement recomputes the placement from the current network configuration. If the machine cannot have the
// addresses, it returns why, and keeps the former placement.
func (m *machine) updatePlacement() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	own, err := m.stableAddresses()
	if err != nil && !errors.Is(err, errUnstableList) { // the next call sees an address that this list lacks
		return kernelError(err)
	}
	own = slices.DeleteFunc(own, deviceAddr.isVirtual)
	for _, a := range own {
		if slices.Contains(m.addresses, a.Addr()) {
			device := m.deviceName(a.index)
			return problem.Refuse(ErrInUse, "vip-in-use", fmt.Sprintf("%v is an address of this machine already", a.Addr()),
				"the network's configuration or another program, such as keepalived, has put it on "+device,
				fmt.Sprintf("choose a free address; or stop that program, and then: ip address del %v dev %s", a.Prefix, device))
		}
	}
	device, err := m.chooseDevice(own)
	if err != nil {
		return err
	}
	prefixes, err := m.choosePrefixes(device, own)
	if err != nil {
		return err
	}
	m.placed = placement{device, prefixes}
	return nil
}

// chooseDevice keeps the former device until the subnet is clearly on another one. A network manager may take the
// machine's own address away for a moment.
func (m *machine) chooseDevice(own []deviceAddr) (string, error) {
	if m.fixedDevice != "" {
		return m.fixedDevice, nil
	}
	device, err := m.deviceInSubnet(own)
	if err != nil && m.placed.device != "" {
		return m.placed.device, nil
	}
	return device, err
}

// deviceInSubnet returns the one device whose own addresses are in the subnets of all the virtual ones.
func (m *machine) deviceInSubnet(own []deviceAddr) (string, error) {
	fitting := map[uint32]bool{}
	for _, want := range m.addresses {
		found := false
		for _, a := range own {
			if a.Contains(want) {
				fitting[a.index] = true
				found = true
			}
		}
		if !found {
			return "", deviceError(fmt.Sprintf("no device is known for %v", want), "this machine has no address of its own in that subnet")
		}
	}
	var devices []string
	for index := range fitting {
		devices = append(devices, m.deviceName(index))
	}
	if len(devices) > 1 {
		slices.Sort(devices)
		return "", deviceError("the addresses match several devices: "+strings.Join(devices, ", "), "all addresses of one name are on one device")
	}
	return devices[0], nil
}

// choosePrefixes checks that the device can have the addresses, and returns their prefixes there.
//
// Once the device has had an own address in a subnet, a virtual address never has that subnet's prefix again. With
// the prefix it could become the primary address, when a network manager renews the machine's own. It would then
// be the source of connections.
func (m *machine) choosePrefixes(device string, own []deviceAddr) (chosen []netip.Prefix, err error) {
	dev, err := m.getLink(device)
	if !dev.ethernet {
		why := "it is not an Ethernet device, so neighbours cannot be notified of a failover"
		if dev.index == 0 {
			why = err.Error()
		}
		return nil, deviceError(fmt.Sprintf("the device %q cannot have the addresses", device), why)
	}
	former := m.wanted
	if m.placed.device != "" {
		former = m.placed.prefixes
	}
	for _, p := range former {
		if i := slices.IndexFunc(own, func(a deviceAddr) bool { return a.index == dev.index && a.Contains(p.Addr()) }); i >= 0 {
			if err := checkHost(p.Addr(), own[i].Prefix); err != nil {
				return nil, err
			}
			p = hostPrefix(p.Addr())
		}
		if p.Addr().Is6() && !dev.ipv6 {
			return nil, problem.Refuse(errNoIPv6, "vip-unsupported", fmt.Sprintf("%s cannot have %v", device, p.Addr()), "IPv6 is disabled there",
				"turn it on: sysctl "+problem.ShellQuote("net/ipv6/conf/"+device+"/disable_ipv6=0"))
		}
		chosen = append(chosen, p)
	}
	return chosen, nil
}

func deviceError(what, why string) error {
	return problem.Refuse(ErrDevice, "vip-device", what, why, "name a device that this shows: ip -brief address")
}

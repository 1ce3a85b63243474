package vip

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/internal/problem"
)

// A machine is what one call of Hold uses of the kernel.
type machine struct {
	device    string
	addresses []netip.Addr
	prefixes  []netip.Prefix // as they are put on the device
	gate      *gate
	route     *netlink.Conn
	packets   *os.File // for announcements
	opened    []io.Closer
}

// openMachine checks that this process can hold the addresses, and removes what a killed one has left.
func openMachine(name string, wanted []netip.Prefix, device string) (_ *machine, err error) {
	m := &machine{device: device}
	defer func() {
		if err != nil {
			m.close()
		}
	}()
	for _, p := range wanted {
		m.addresses = append(m.addresses, p.Addr())
	}
	if err := m.dial(name); err != nil {
		return nil, err
	}
	if err := m.reserve(name); err != nil {
		return nil, err
	}
	if err := m.removeLeftovers(); err != nil {
		return nil, err
	}
	if err := m.chooseDevice(wanted); err != nil {
		return nil, err
	}
	m.gate.device = m.device
	if err := m.gate.try(); err != nil {
		return nil, kernelError(err)
	}
	return m, nil
}

func (m *machine) close() {
	for _, c := range m.opened {
		c.Close()
	}
}

func (m *machine) dial(name string) (err error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0) // it receives nothing
	if err != nil {
		return kernelError(fmt.Errorf("open a packet socket: %w", err))
	}
	m.packets = os.NewFile(uintptr(fd), "packets")
	m.opened = append(m.opened, m.packets)
	if m.route, err = netlink.Dial(unix.NETLINK_ROUTE, nil); err != nil {
		return kernelError(err)
	}
	m.opened = append(m.opened, m.route)
	filter, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if err != nil {
		return kernelError(err)
	}
	m.opened = append(m.opened, filter)
	m.gate = &gate{conn: filter, table: tableOf(name), addresses: m.addresses}
	return nil
}

// reserve keeps other calls on this machine from the table and the addresses. An abstract socket belongs to
// the network namespace, as these do, and ends with its process.
func (m *machine) reserve(name string) error {
	bind := func(id, what string) error {
		c, err := net.ListenPacket("unixgram", "@"+id)
		// A child of this process keeps the socket of an earlier call open between its fork and its exec.
		for pause := time.Millisecond; errors.Is(err, unix.EADDRINUSE) && pause < time.Second/2; pause *= 2 {
			time.Sleep(pause)
			c, err = net.ListenPacket("unixgram", "@"+id)
		}
		if errors.Is(err, unix.EADDRINUSE) {
			return problem.Refuse(ErrInUse, "vip-in-use", what+" is in use on this machine", "another process has it, or waits for it",
				"stop that process; this shows it: ss -xap | grep "+id)
		} else if err != nil {
			return kernelError(err)
		}
		m.opened = append(m.opened, c)
		return nil
	}
	err := bind(m.gate.table, fmt.Sprintf("the virtual IP %q", name))
	for _, a := range m.addresses {
		if err == nil {
			err = bind("quorate-address-"+a.String(), a.String())
		}
	}
	return err
}

// removeLeftovers removes the addresses of an earlier process, which may have had others, and then its gate.
func (m *machine) removeLeftovers() error {
	former, err := m.gate.guarded()
	if err != nil {
		return kernelError(err)
	}
	if err := m.remove(append(former, m.addresses...)); err != nil {
		return kernelError(err)
	}
	return kernelError(m.gate.remove())
}

// chooseDevice chooses the device, and the prefixes for it.
func (m *machine) chooseDevice(wanted []netip.Prefix) error {
	own, err := m.assigned()
	if err != nil {
		return kernelError(err)
	}
	own = slices.DeleteFunc(own, assigned.isVirtual)
	for _, a := range own {
		if slices.Contains(m.addresses, a.Addr()) {
			return problem.Refuse(ErrInUse, "vip-in-use", fmt.Sprintf("%v is an address of this machine already", a.Addr()), "the network's configuration or another program, such as keepalived, has put it on "+a.device(),
				fmt.Sprintf("choose a free address; or stop that program, and then: ip address del %v dev %s", a.Prefix, a.device()))
		}
	}
	if m.device == "" {
		if m.device, err = deviceOf(m.addresses, own); err != nil {
			return err
		}
	}
	on, err := m.link()
	if !on.ethernet {
		why := "it is no Ethernet device, so neighbours cannot be told of a move"
		if on.index == 0 {
			why = err.Error()
		}
		return deviceError(fmt.Sprintf("the device %q cannot have the addresses", m.device), why)
	}
	for _, p := range wanted {
		// An address with the subnet's prefix could become the primary one, when a network manager renews the
		// machine's own. It would then be the source of connections, and take the other with it when it goes.
		if i := slices.IndexFunc(own, func(a assigned) bool { return a.index == on.index && a.Contains(p.Addr()) }); i >= 0 {
			if err := checkHost(p.Addr(), own[i].Prefix); err != nil {
				return err
			}
			p = netip.PrefixFrom(p.Addr(), p.Addr().BitLen())
		}
		if p.Addr().Is6() && ipv6Setting(m.device, "disable_ipv6") != "0" {
			return problem.Refuse(ErrUnsupported, "vip-unsupported", fmt.Sprintf("%s cannot have %v", m.device, p.Addr()), "IPv6 is off there, or /proc/sys is hidden",
				"turn it on: sysctl "+problem.Word("net/ipv6/conf/"+m.device+"/disable_ipv6=0"))
		}
		m.prefixes = append(m.prefixes, p)
	}
	return nil
}

// deviceOf returns the one device whose own addresses are in the subnets of all these.
func deviceOf(addresses []netip.Addr, own []assigned) (string, error) {
	var devices []string
	for _, want := range addresses {
		found := false
		for _, a := range own {
			if a.Contains(want) {
				devices, found = append(devices, a.device()), true
			}
		}
		if !found {
			return "", deviceError(fmt.Sprintf("no device is known for %v", want), "this machine has no address of its own in that subnet")
		}
	}
	slices.Sort(devices)
	if devices = slices.Compact(devices); len(devices) > 1 {
		return "", deviceError("the addresses fit several devices: "+strings.Join(devices, ", "), "all addresses of one name are on one device")
	}
	return devices[0], nil
}

func ipv6Setting(device, name string) string {
	value, _ := os.ReadFile("/proc/sys/net/ipv6/conf/" + device + "/" + name) // missing without IPv6
	return strings.TrimSpace(string(value))
}

func deviceError(what, why string) error {
	return problem.Refuse(ErrDevice, "vip-device", what, why, "name a device that this shows: ip -brief address")
}

// kernelError explains a refusal of the kernel at the start.
func kernelError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, os.ErrPermission):
		return problem.Refuse(errors.Join(ErrUnsupported, err), "vip-unsupported", "this process may not hold a virtual IP", "it lacks the capability CAP_NET_ADMIN or CAP_NET_RAW ("+err.Error()+")",
			"run it as root, or give its unit AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW; a container needs --cap-add NET_ADMIN --cap-add NET_RAW")
	}
	return problem.Refuse(errors.Join(ErrUnsupported, err), "vip-unsupported", "this kernel cannot end an address at a deadline", err.Error(),
		"use Linux 5.16 or later with CONFIG_NF_TABLES_NETDEV, CONFIG_NF_TABLES_INET, CONFIG_NF_TABLES_ARP and CONFIG_NETFILTER_EGRESS; a unit's RestrictAddressFamilies= must allow AF_NETLINK and AF_PACKET")
}

package vip

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/internal/hostaddr"
)

const loopback = "lo"

// A link is the state of a device. It differs from an earlier one if neighbours may have forgotten the machine.
type link struct {
	index          uint32
	ethernet       bool
	mac            [6]byte
	up             bool
	carrierChanges uint32
	ipv6           bool // IPv6 is on
	router         bool // the device forwards IPv6
}

// getLink returns the state of the device, and an error unless it is up. It looks the device up by name, since a
// network manager may recreate it.
func (m *machine) getLink(device string) (l link, err error) {
	resp, err := m.routeRequest(unix.RTM_GETLINK, 0, make([]byte, unix.SizeofIfInfomsg), stringAttr(unix.IFLA_IFNAME, device))
	if errors.Is(err, unix.ENODEV) || errors.Is(err, unix.ERANGE) {
		return l, fmt.Errorf("this machine has no device %s", device)
	} else if err != nil {
		return l, fmt.Errorf("inspect %s: %w", device, err)
	}
	head := resp[0].Data
	all := parseAttrs(resp[0].Data[unix.SizeofIfInfomsg:])
	l.ethernet = binary.NativeEndian.Uint16(head[2:]) == unix.ARPHRD_ETHER
	l.index = binary.NativeEndian.Uint32(head[4:])
	copy(l.mac[:], all[unix.IFLA_ADDRESS])
	if changes := all[unix.IFLA_CARRIER_CHANGES]; len(changes) == 4 {
		l.carrierChanges = binary.NativeEndian.Uint32(changes)
	}
	const forwarding, disableIPv6 = 0, 26 // DEVCONF_* indexes
	if settings := parseAttrs(parseAttrs(all[unix.IFLA_AF_SPEC])[unix.AF_INET6])[unix.IFLA_INET6_CONF]; len(settings) > 4*disableIPv6 {
		l.ipv6 = binary.NativeEndian.Uint32(settings[4*disableIPv6:]) == 0
		l.router = binary.NativeEndian.Uint32(settings[4*forwarding:]) != 0
	}
	const usable = unix.IFF_RUNNING | unix.IFF_LOWER_UP
	l.up = binary.NativeEndian.Uint32(head[8:])&usable == usable
	if !l.up {
		return l, fmt.Errorf("%s has no link", device)
	}
	return l, nil
}

// linkHeader begins a request about the device with that index. A change sets these flags, and leaves the others.
func linkHeader(index, flags uint32) []byte {
	return slices.Concat(make([]byte, 4), hostOrder(index), hostOrder(flags), hostOrder(flags))
}

// deviceName returns the name of the device with that index.
func (m *machine) deviceName(index uint32) string {
	resp, err := m.routeRequest(unix.RTM_GETLINK, 0, linkHeader(index, 0))
	if err != nil {
		return fmt.Sprint("if", index)
	}
	return unix.ByteSliceToString(parseAttrs(resp[0].Data[unix.SizeofIfInfomsg:])[unix.IFLA_IFNAME])
}

// setLoopbackUp sets the loopback device up, which carries the renewals of the gate. In a new network namespace it
// is down.
func (m *machine) setLoopbackUp() error {
	if _, err := m.routeRequest(unix.RTM_SETLINK, netlink.Acknowledge, linkHeader(loopbackIndex, unix.IFF_UP)); err != nil {
		return fmt.Errorf("set %s up: %w", loopback, err)
	}
	return nil
}

// deviceAddr is an address on a device.
type deviceAddr struct {
	netip.Prefix
	index    uint32
	lifetime time.Duration
}

// isVirtual reports whether this package may have put the address there. Those of a network's configuration
// last much longer, also if they come from DHCP.
func (a deviceAddr) isVirtual() bool { return a.lifetime <= hostaddr.VirtualLifetime }

// stableAddresses returns the addresses of all devices. With an error, the list may lack some.
//
// The kernel sends a long list in parts, and skips an address if an earlier one is removed between two parts. It
// flags such a list, but not if the skipped address was the last of its family. So two lists in a row must agree.
func (m *machine) stableAddresses() ([]deviceAddr, error) {
	const tries = 20
	same := func(a, b deviceAddr) bool { return a.Prefix == b.Prefix && a.index == b.index }
	var before []deviceAddr
	for try := range tries {
		list, interrupted, err := m.listAddresses()
		if err != nil {
			return before, fmt.Errorf("list the addresses: %w", err)
		}
		confirmed := try > 0 && slices.EqualFunc(list, before, same)
		if confirmed && !interrupted {
			return list, nil
		}
		before = list
	}
	return before, errUnstableList
}

var errUnstableList = errors.New("the addresses of this machine change faster than they can be listed")

func (m *machine) listAddresses() (list []deviceAddr, interrupted bool, err error) {
	resp, err := m.routeRequest(unix.RTM_GETADDR, netlink.Dump, make([]byte, unix.SizeofIfAddrmsg))
	for _, msg := range resp {
		interrupted = interrupted || msg.Header.Flags&netlink.DumpInterrupted != 0
		all := parseAttrs(msg.Data[unix.SizeofIfAddrmsg:])
		local := all[unix.IFA_LOCAL]
		if local == nil {
			local = all[unix.IFA_ADDRESS]
		}
		if a, ok := netip.AddrFromSlice(local); ok && len(all[unix.IFA_CACHEINFO]) == unix.SizeofIfaCacheinfo {
			seconds := binary.NativeEndian.Uint32(all[unix.IFA_CACHEINFO][4:])
			list = append(list, deviceAddr{
				netip.PrefixFrom(a, int(msg.Data[1])),
				binary.NativeEndian.Uint32(msg.Data[4:]),
				time.Duration(seconds) * time.Second,
			})
		}
	}
	return list, interrupted, err
}

// addAddresses adds the addresses to the device, and reports whether one was missing. Existing ones keep their
// lifetime, unless refresh is set.
func (m *machine) addAddresses(place placement, dev link, lifetime time.Duration, refresh bool) (added bool, err error) {
	for _, p := range place.prefixes {
		a := deviceAddr{p, dev.index, lifetime}
		err := m.modifyAddress(unix.RTM_NEWADDR, netlink.Create|netlink.Excl, a)
		if err == nil {
			added = true
			err = m.promoteSecondaries(a)
		} else if errors.Is(err, unix.EEXIST) {
			err = nil
			if refresh {
				err = m.modifyAddress(unix.RTM_NEWADDR, netlink.Create|netlink.Replace, a)
			}
		}
		if err != nil {
			return added, fmt.Errorf("add %v to %s: %w", p, place.device, err)
		}
	}
	return added, nil
}

// promoteSecondaries sets promote_secondaries on the device, if a is an IPv4 address with a subnet. An own address that
// the device gets later in that subnet is a secondary of a. Without the setting the kernel would remove it with a,
// also when a expires after this process was killed.
func (m *machine) promoteSecondaries(a deviceAddr) error {
	if a.Addr().Is6() || a.IsSingleIP() {
		return nil
	}
	const promoteSecondaries = 20 // IPV4_DEVCONF_PROMOTE_SECONDARIES
	_, err := m.routeRequest(unix.RTM_SETLINK, netlink.Acknowledge, linkHeader(a.index, 0),
		nested(unix.IFLA_AF_SPEC, nested(unix.AF_INET, nested(unix.IFLA_INET_CONF, attr(promoteSecondaries, hostOrder(1))))))
	return err
}

// narrowToHost replaces an address that has a subnet by its host prefix. IPv4 lets a device have both for a moment, so
// no packet is lost. With IPv6 the next addAddresses adds the new one.
func (m *machine) narrowToHost(wide deviceAddr) error {
	if wide.Addr().Is4() {
		host := deviceAddr{hostPrefix(wide.Addr()), wide.index, wide.lifetime}
		if err := m.modifyAddress(unix.RTM_NEWADDR, netlink.Create|netlink.Replace, host); err != nil {
			return fmt.Errorf("replace %v: %w", wide.Prefix, err)
		}
	}
	return m.deleteAddress(wide)
}

// deleteAddress removes one address, unless it is gone already.
func (m *machine) deleteAddress(a deviceAddr) error {
	err := m.promoteSecondaries(a) // somebody may have changed the setting since addAddresses
	if err == nil {
		err = m.modifyAddress(unix.RTM_DELADDR, 0, a)
	}
	gone := errors.Is(err, unix.EADDRNOTAVAIL) || errors.Is(err, unix.ENODEV)
	if err != nil && !gone {
		return fmt.Errorf("remove %v: %w", a.Prefix, err)
	}
	return nil
}

// removeAddresses takes these virtual addresses off all devices. It returns nil only if they are known to be gone.
func (m *machine) removeAddresses(addresses []netip.Addr) error {
	all, err := m.stableAddresses()
	for _, a := range all {
		if !a.isVirtual() || !slices.Contains(addresses, a.Addr()) {
			continue
		}
		err = errors.Join(err, m.deleteAddress(a))
	}
	return err
}

func (m *machine) modifyAddress(request netlink.HeaderType, flags netlink.HeaderFlags, a deviceAddr) error {
	valid := uint32(a.lifetime / time.Second)
	family := byte(unix.AF_INET)
	preferred := valid
	options := byte(0)
	if a.Addr().Is6() {
		// A deprecated address is not chosen as a source. Detection of duplicates would delay it by a second.
		family = unix.AF_INET6
		preferred = 0
		options = unix.IFA_F_NODAD
	}
	head := binary.NativeEndian.AppendUint32([]byte{family, byte(a.Bits()), options, unix.RT_SCOPE_UNIVERSE}, a.index)
	times := make([]byte, unix.SizeofIfaCacheinfo)
	binary.NativeEndian.PutUint32(times, preferred)
	binary.NativeEndian.PutUint32(times[4:], valid)
	_, err := m.routeRequest(request, flags|netlink.Acknowledge, head, attr(unix.IFA_LOCAL, a.Addr().AsSlice()),
		attr(unix.IFA_ADDRESS, a.Addr().AsSlice()), attr(unix.IFA_CACHEINFO, times))
	return err
}

func (m *machine) routeRequest(request netlink.HeaderType, flags netlink.HeaderFlags, parts ...[]byte) ([]netlink.Message, error) {
	return m.route.Execute(message(request, flags, parts...))
}

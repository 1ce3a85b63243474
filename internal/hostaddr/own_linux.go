package hostaddr

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"syscall"
	"time"
)

// Own returns the addresses of this machine's devices, without virtual IPs.
func Own() ([]netip.Addr, error) {
	answer, err := syscall.NetlinkRIB(syscall.RTM_GETADDR, syscall.AF_UNSPEC)
	if err != nil {
		return nil, fmt.Errorf("list the addresses by netlink: %w", err)
	}
	messages, err := syscall.ParseNetlinkMessage(answer)
	if err != nil {
		return nil, fmt.Errorf("read the list of addresses: %w", err)
	}
	var all []netip.Addr
	for _, m := range messages {
		if a, virtual := parse(&m); a.IsValid() && !virtual {
			all = append(all, a.Unmap())
		}
	}
	return all, nil
}

// parse returns the zero Addr for a message without an address, such as the end of the list.
func parse(m *syscall.NetlinkMessage) (a netip.Addr, virtual bool) {
	attrs, _ := syscall.ParseNetlinkRouteAttr(m)
	for _, attr := range attrs {
		switch attr.Attr.Type {
		case syscall.IFA_LOCAL:
			a, _ = netip.AddrFromSlice(attr.Value)
		case syscall.IFA_ADDRESS: // beside IFA_LOCAL it may be the other end of a tunnel
			if !a.IsValid() {
				a, _ = netip.AddrFromSlice(attr.Value)
			}
		case syscall.IFA_CACHEINFO:
			lifetime := time.Duration(binary.NativeEndian.Uint32(attr.Value[4:])) * time.Second
			virtual = lifetime <= VirtualLifetime
		}
	}
	return a, virtual
}

package hostaddr

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"syscall"
	"time"
)

// list returns the addresses of this machine's devices, without virtual IPs.
func list() ([]assignment, error) {
	answer, err := syscall.NetlinkRIB(syscall.RTM_GETADDR, syscall.AF_UNSPEC)
	if errors.Is(err, syscall.EAFNOSUPPORT) || errors.Is(err, fs.ErrPermission) {
		return nil, fmt.Errorf("%w: %w", ErrForbidden, err)
	} else if err != nil {
		return nil, fmt.Errorf("list the addresses by netlink: %w", err)
	}
	messages, err := syscall.ParseNetlinkMessage(answer)
	if err != nil {
		return nil, fmt.Errorf("read the list of addresses: %w", err)
	}
	var all []assignment
	for _, m := range messages {
		if a, virtual := parse(&m); a.IsValid() && !virtual {
			flags := m.Data[2] // of struct ifaddrmsg
			all = append(all, assignment{
				addr:       a.Unmap(),
				device:     int(binary.NativeEndian.Uint32(m.Data[4:])),
				unusable:   flags&(syscall.IFA_F_TENTATIVE|syscall.IFA_F_DADFAILED) != 0,
				shortLived: a.Is6() && flags&(syscall.IFA_F_TEMPORARY|syscall.IFA_F_DEPRECATED) != 0, // in IPv4 the first bit means secondary
			})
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

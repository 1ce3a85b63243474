// Package hostaddr distinguishes a machine's own addresses from the virtual IPs that it holds temporarily.
package hostaddr

import (
	"errors"
	"net/netip"
	"slices"
	"time"
)

// VirtualLifetime is the maximum lifetime that package vip gives an address. It identifies a virtual IP even after its
// holder was killed. A DHCP address has so little left only when it is about to expire.
const VirtualLifetime = 10 * time.Second

// ErrForbidden says that a sandbox keeps this process from listing the machine's addresses.
var ErrForbidden = errors.New("this process may not open a netlink socket")

// An assignment is an address on a device.
type assignment struct {
	addr       netip.Addr
	device     int  // the interface's index
	unusable   bool // duplicate address detection is running, or has failed
	shortLived bool // a temporary or deprecated IPv6 address
}

// Own returns the addresses of this machine's devices, without virtual IPs.
func Own() ([]netip.Addr, error) {
	all, err := list()
	var addrs []netip.Addr
	for _, a := range all {
		addrs = append(addrs, a.addr)
	}
	return addrs, err
}

// IsOwn reports whether Own lists the address. It retries once, because the kernel's dump skips an address if another
// one is removed concurrently.
func IsOwn(a netip.Addr) bool {
	for range 2 {
		if all, _ := Own(); slices.Contains(all, a) { // after an error the list is empty
			return true
		}
	}
	return false
}

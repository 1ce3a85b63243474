// Package hostaddr tells a machine's own addresses from the virtual IPs that it holds for a while.
package hostaddr

import (
	"net/netip"
	"slices"
	"time"
)

// VirtualLifetime is the longest lifetime that package vip gives an address. Any process can tell a virtual IP by
// it, also after its holder was killed. An address from DHCP has so little left only when it is about to go.
const VirtualLifetime = 10 * time.Second

// IsOwn reports whether Own lists the address. It looks twice before it says no, because the kernel skips an
// address if another one is removed while it makes the list.
func IsOwn(a netip.Addr) bool {
	for range 2 {
		if all, _ := Own(); slices.Contains(all, a) { // after an error the list is empty
			return true
		}
	}
	return false
}

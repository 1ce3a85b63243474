// Package hostaddr distinguishes a machine's own addresses from the virtual IPs that it holds temporarily.
package hostaddr

import (
	"net/netip"
	"slices"
	"time"
)

// VirtualLifetime is the maximum lifetime that package vip gives an address. It identifies a virtual IP even after its
// holder was killed. A DHCP address has so little left only when it is about to expire.
const VirtualLifetime = 10 * time.Second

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

package hostaddr

import (
	"net/netip"
	"slices"
)

// Stable returns the lasting address that a temporary or deprecated IPv6 address has beside it, on the same device and in
// the same /64. If there is none, or addr is itself lasting, it returns addr.
func Stable(addr netip.Addr) netip.Addr {
	if !addr.Is6() {
		return addr
	}
	all, _ := list() // after an error the list is empty
	at := slices.IndexFunc(all, func(a assignment) bool { return a.addr == addr && a.shortLived })
	subnet := netip.PrefixFrom(addr, 64)
	for _, a := range all {
		isStable := !a.shortLived && !a.unusable
		if at >= 0 && a.device == all[at].device && isStable && subnet.Contains(a.addr) {
			return a.addr
		}
	}
	return addr
}

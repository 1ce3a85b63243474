//go:build !linux

package hostaddr

import (
	"net"
	"net/netip"
)

// Own returns the addresses of this machine's devices. Only Linux has virtual IPs.
func Own() ([]netip.Addr, error) {
	addrs, err := net.InterfaceAddrs()
	var all []netip.Addr
	for _, a := range addrs {
		if n, ok := a.(*net.IPNet); ok {
			if ip, ok := netip.AddrFromSlice(n.IP); ok {
				all = append(all, ip.Unmap())
			}
		}
	}
	return all, err
}

//go:build !linux

package hostaddr

import "net"

// list returns the addresses of this machine's devices. Only Linux has virtual IPs, and reports an address's flags.
func list() ([]assignment, error) {
	devices, err := net.Interfaces()
	var all []assignment
	for _, d := range devices {
		addrs, _ := d.Addrs() // the device may be gone
		for _, p := range toPrefixes(addrs) {
			all = append(all, assignment{addr: p.Addr().Unmap(), device: d.Index})
		}
	}
	return all, err
}

package node

import (
	"net"
	"net/netip"
	"net/url"
	"strings"
)

// machines returns on how many machines the cluster runs, as far as this node knows. Until the node
// has reached the others, it counts the machines in Join.
func (n *Node) machines() int {
	s := n.setup()
	list, _ := s.cfg.joinList() // Start has checked the list
	listed := hostsIn(list.Texts())
	if len(s.cfg.Join) > 0 && list.Machines() == 0 && !s.paired {
		listed = s.cfg.Voters
	}
	return max(machinesOf(n.Status().Members), listed)
}

// machinesOf counts the hosts at which the members reach each other. Several nodes of one machine,
// as peer dev starts them, have the same host.
func machinesOf(all []MemberStatus) int {
	var addresses []string
	for _, m := range all {
		if u, err := url.Parse(m.PeerURL); err == nil && u.Host != "" {
			addresses = append(addresses, u.Host)
		}
	}
	return hostsIn(addresses)
}

// hostsIn counts different hosts among addresses with or without a port. All loopback addresses are
// one machine.
func hostsIn(addresses []string) int {
	hosts := map[string]bool{}
	for _, a := range addresses {
		host, _, err := net.SplitHostPort(a)
		if err != nil {
			host = strings.Trim(a, "[]")
		}
		if ip, err := netip.ParseAddr(host); err == nil && ip.IsLoopback() {
			host = "localhost"
		} else if err == nil {
			host = ip.Unmap().String()
		}
		hosts[strings.ToLower(host)] = true
	}
	return len(hosts)
}

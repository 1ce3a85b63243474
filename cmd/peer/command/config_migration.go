package command

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/node"
)

// warnOfMigration reports what would break a migration from etcd. It only warns, since each case may be intended: an
// additional machine, for example, need not be in the join list.
func (c *call) warnOfMigration(s *daemonConfig) {
	moving := slices.DeleteFunc(slices.Clone(s.Apps), func(a node.App) bool { return !a.Moving })
	if len(moving) == 0 || hasData(s.DataDir) {
		return
	}
	if len(s.Join) > 0 && !s.StartAlone {
		c.logf(`warning: "join" is set and "start_alone" is not, so the nodes would form a cluster without the import; set start_alone: true on all of them`)
	}
	if why := s.notInJoinWarning(); why != "" {
		c.logf(`warning: %s; no application is served until most machines of "join" have joined`, why)
	}
	for _, a := range moving {
		listen, err := netip.ParseAddr(a.Listen)
		public := err == nil && !listen.IsLoopback()
		if public && a.Plain == "" && a.CertFile == "" {
			c.logf("warning: the port of application %s demands the cluster's certificates, which the old clients lack; "+
				`set "plain" to their network, or set "cert_file", "key_file" and "ca_file"`, a.Name)
		}
	}
}

// notInJoinWarning says why this machine matches no entry of the join list, and what to do. It returns "" on a match.
func (s *daemonConfig) notInJoinWarning() string {
	port := cmp.Or(s.BasePort, bootstrap.BasePort)
	if s.Ports != nil {
		port = s.Ports.Gossip
	}
	list, err := bootstrap.ParseJoin(s.Join, port)
	if err != nil || list.Machines() == 0 {
		return ""
	}
	host, _ := os.Hostname() // if this fails, the node compares only its name too
	switch {
	case list.Is(port, s.Name, host) != "", slices.ContainsFunc(list.Addrs, s.isLocalAddr):
		return ""
	case len(list.Names) == 0:
		return `"join" has no address of this machine: correct "join" on all nodes, or set "advertise"`
	}
	return fmt.Sprintf(`neither the name %s nor the host name %s is in "join": set "name" to this machine's entry, one of %s`,
		printable(s.Name), printable(host), printable(strings.Join(s.Join, ", ")))
}

// isLocalAddr reports whether that entry of the join list may be an address of this machine.
func (s *daemonConfig) isLocalAddr(entry netip.AddrPort) bool {
	if entry.Addr().IsLoopback() || entry.Addr().String() == s.Advertise {
		return true
	}
	own, err := net.InterfaceAddrs()
	return err != nil || slices.ContainsFunc(own, func(a net.Addr) bool { return strings.HasPrefix(a.String(), entry.Addr().String()+"/") })
}

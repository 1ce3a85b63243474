package command

import (
	"cmp"
	"fmt"
	"net/netip"

	"github.com/quorate/quorate/bootstrap"
)

// checkDNSPort refuses a DNS port that another key uses too. Each of the two ports is free until the
// node runs, so trying them does not show that.
func (s *settings) checkDNSPort() error {
	dns, err := s.dnsAddr()
	if err != nil || !dns.IsValid() || dns.Port() == 0 {
		return nil // checkDNS reports a bad address
	}
	type use struct {
		by, listen string
		port       int
	}
	var uses []use
	if len(s.Join) > 0 && !s.Client {
		p := bootstrap.PortsFrom(cmp.Or(s.BasePort, bootstrap.BasePort))
		if s.Ports != nil {
			p = bootstrap.Ports{Gossip: s.Ports.Gossip, RPC: s.Ports.RPC, Raft: s.Ports.Raft}
		}
		uses = []use{{"gossip", s.Listen, p.Gossip}, {"the cluster RPC", s.Listen, p.RPC}, {"raft", s.Listen, p.Raft}}
	}
	for _, a := range s.Apps {
		uses = append(uses, use{"application " + a.Name, cmp.Or(a.Listen, "127.0.0.1"), a.Port})
	}
	for _, u := range uses {
		ip, err := netip.ParseAddr(u.listen) // no address means all
		if u.port == int(dns.Port()) && (err != nil || ip.IsUnspecified() || dns.Addr().IsUnspecified() || ip == dns.Addr()) {
			return mend(fmt.Sprintf("%s: dns has port %d", s.origins["dns"], u.port), u.by+" uses that port too", "write it as in dns: 127.0.0.1:8600")
		}
	}
	return nil
}

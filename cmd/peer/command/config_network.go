package command

import (
	"context"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpproxy"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/hostaddr"
)

const proxyLookupTimeout = 2 * time.Second

// warnOfNetwork warns of network settings with which the node would start, but not reach the other nodes.
func (c *call) warnOfNetwork(s *daemonConfig) {
	if selector := hostaddr.ParseSelector(s.Advertise); selector.IsValid() && len(selector.Addrs()) == 0 {
		c.logf("warning: this machine has no usable address %s, which advertise names; the node will wait for one", selector)
	}
	if warning := listenWarning(s.Listen, s.Advertise); warning != "" {
		c.logf("warning: %s", warning)
	}
	if len(s.Join) == 0 || s.Client {
		return
	}
	if warning := proxyWarning(c.ctx, httpproxy.FromEnvironment(), s.Join, bootstrap.Search{}); warning != "" {
		c.logf("warning: %s", warning)
	}
}

// listenWarning returns a warning if the node would advertise a local address on which it does not listen, or "".
// An advertised address that is not local may be forwarded by a NAT.
func listenWarning(listen, advertise string) string {
	bound, err := netip.ParseAddr(listen)
	if err != nil || bound.IsUnspecified() {
		return ""
	}
	var local []netip.Addr
	if selector := hostaddr.ParseSelector(advertise); selector.IsValid() {
		local = selector.Addrs()
	} else if addr, err := netip.ParseAddr(advertise); err == nil && hostaddr.IsOwn(addr) {
		local = []netip.Addr{addr.Unmap()}
	}
	if len(local) == 0 || slices.Contains(local, bound.Unmap()) {
		return ""
	}
	return "the other nodes would connect to " + local[0].String() + ", but this node listens only on " + listen + `; remove "listen", or correct "advertise"`
}

// proxyWarning returns a warning if etcd would send raft traffic through a proxy, or "". Peer URLs have IP addresses,
// so a host name in NO_PROXY does not exempt them. The proxy's URL is never printed, since it may have a password.
func proxyWarning(ctx context.Context, env *httpproxy.Config, join []string, dns bootstrap.Search) string {
	if env.HTTPSProxy == "" {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, proxyLookupTimeout)
	defer cancel()
	list, _ := bootstrap.ParseJoin(join, bootstrap.BasePort) // already checked
	peers := list.Addrs
	for _, name := range slices.Concat(list.Names, list.Pools) {
		addrs, _ := dns.Lookup(ctx, name) // the node reports names that do not resolve
		peers = append(peers, addrs...)
	}
	if len(peers) == 0 && env.NoProxy != "*" {
		return "HTTPS_PROXY is set, and raft traffic obeys it; make sure that NO_PROXY in the node's environment has the nodes' IP addresses or subnet"
	}
	proxyFor := env.ProxyFunc()
	var captured []string
	for _, gossip := range peers {
		raft := netip.AddrPortFrom(gossip.Addr(), gossip.Port()+2)
		proxy, err := proxyFor(&url.URL{Scheme: "https", Host: raft.String()})
		if (proxy != nil || err != nil) && !slices.Contains(captured, raft.Addr().String()) {
			captured = append(captured, raft.Addr().String())
		}
	}
	if len(captured) == 0 {
		return ""
	}
	return "HTTPS_PROXY would capture raft traffic; add " + strings.Join(captured, ",") + " to NO_PROXY in the node's environment"
}

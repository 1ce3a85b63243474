package diagnosis

import (
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/address"
)

// peerURLs returns the present and future raft URLs of the other nodes. It
// takes them from etcd's list, the nodes' responses, the roster, and the join
// list with its consecutive ports.
func (f Facts) peerURLs() []string {
	if f.Driver == nil || f.Client {
		return nil
	}
	var urls []string
	for _, m := range f.List {
		if m.ID != f.Member.ID {
			urls = append(urls, m.PeerURLs...)
		}
	}
	self := f.Driver.State.ID
	if r := f.Driver.State.Pledge; r != nil {
		for _, p := range r.Founders {
			if p.ID != self {
				urls = append(urls, p.PeerURL)
			}
		}
	}
	for _, n := range f.Driver.Nodes {
		urls = append(urls, n.Founder.PeerURL)
	}
	for _, s := range f.Driver.Seeds {
		if s.Addr != f.Own && s.Addr.Port() < 65534 {
			urls = append(urls, address.RaftURL(netip.AddrPortFrom(s.Addr.Addr(), s.Addr.Port()+2)))
		}
	}
	return urls
}

// httpProxyProblem returns a problem if the environment sets a proxy for any of the peer
// URLs. etcd's transport between members always uses such a proxy. proxyFor is
// [http.ProxyFromEnvironment], which etcd calls too. That function exempts
// loopback addresses, and reads the environment only at its first call.
func httpProxyProblem(urls []string, proxyFor func(*http.Request) (*url.URL, error)) (problem.Problem, bool) {
	var hosts []string
	var proxy string
	for _, raw := range urls {
		u, err := url.Parse(raw)
		if err != nil || u.Hostname() == "" || slices.Contains(hosts, u.Hostname()) {
			continue
		}
		p, err := proxyFor(&http.Request{URL: u})
		switch {
		case err != nil:
			return problem.Problem{
				Code: "proxy",
				What: "this machine cannot send data to any other because of a proxy setting",
				Why:  "HTTPS_PROXY cannot be used, and traffic between members obeys it",
				Do:   "correct or unset HTTPS_PROXY in this process's environment, or add " + u.Hostname() + " to NO_PROXY, and restart",
			}, true
		case p != nil:
			hosts = append(hosts, u.Hostname())
			proxy = p.Host // never p itself, which may have a password
		}
	}
	if len(hosts) == 0 {
		return problem.Problem{}, false
	}
	slices.SortFunc(hosts, compareHosts)
	return problem.Problem{
		Code: "proxy",
		What: "the cluster's data for " + strings.Join(hosts, ", ") + " would go through the proxy " + proxy,
		Why:  "HTTPS_PROXY is set for this process, and traffic between members obeys it",
		Do:   "add " + strings.Join(hosts, ",") + " to NO_PROXY in its environment and restart it",
	}, true
}

// compareHosts compares two IP addresses numerically, and other hosts as text.
func compareHosts(a, b string) int {
	x, errX := netip.ParseAddr(a)
	y, errY := netip.ParseAddr(b)
	if errX != nil || errY != nil {
		return strings.Compare(a, b)
	}
	return x.Compare(y)
}

package nameserver

import (
	"cmp"
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"github.com/quorate/quorate/recipes"
)

// An endpoint is where an instance or a leader is reached.
type endpoint struct {
	ip     netip.Addr
	host   string // a host name; set only if ip is not set
	port   uint16 // 0 if it is not known
	weight int

	rank    uint64 // decides which endpoints a truncated answer has
	machine bool   // ip stands for a node's machine, at whatever address the querier reaches it
}

// addresses returns the IP addresses of e. named holds the addresses of host names.
func (e endpoint) addresses(named map[string][]netip.Addr) []netip.Addr {
	if e.host == "" {
		return []netip.Addr{e.ip}
	}
	return named[e.host]
}

func (e endpoint) hasHost() bool { return e.ip.IsValid() || e.host != "" }

var hostName = regexp.MustCompile(`^([a-z0-9_-]{1,63}\.)*[a-z0-9_-]{1,63}\.?$`)

// newEndpoint returns the endpoint of a host. If other machines could not use that host, as with 0.0.0.0,
// the endpoint has neither an IP address nor a host name.
func newEndpoint(host string, port uint16) endpoint {
	e := endpoint{port: port, weight: 1}
	ip, err := netip.ParseAddr(host)
	switch host = lowerASCII(host); {
	case err == nil && !ip.IsUnspecified() && ip.Zone() == "":
		e.ip = ip.Unmap()
	case err != nil && len(host) <= 253 && hostName.MatchString(host):
		e.host = host
	}
	return e
}

// endpointOf returns the endpoint of an instance. It returns false if the instance has no usable address.
func endpointOf(in recipes.Instance) (endpoint, bool) {
	if at, err := netip.ParseAddrPort(in.Addr); err == nil { // the usual case, and ten times as fast
		ip := at.Addr()
		return endpoint{ip: ip.Unmap(), port: at.Port(), weight: max(in.Weight, 1)}, !ip.IsUnspecified() && ip.Zone() == ""
	}
	host, service, err := net.SplitHostPort(in.Addr)
	if err != nil {
		return endpoint{}, false
	}
	port, _ := net.LookupPort("tcp", service) // a number, or a name such as http
	e := newEndpoint(host, uint16(port))
	e.weight = max(in.Weight, 1)
	return e, e.hasHost()
}

// parseEndpoint extracts an endpoint from a leader's value, which may be any text. The endpoint has a
// host only if the value is an IP address, host:port, or a URL.
func parseEndpoint(value string) endpoint {
	value = strings.TrimSpace(value)
	if _, err := netip.ParseAddr(value); err == nil {
		return newEndpoint(value, 0)
	}
	host, port, _ := net.SplitHostPort(value)
	u, err := url.Parse(value)
	isURL := err == nil && u.Scheme != "" && u.Host != ""
	if isURL {
		host, port = u.Hostname(), cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme])
	}
	n, err := strconv.ParseUint(port, 10, 16)
	switch {
	case err == nil:
		return newEndpoint(host, uint16(n))
	case isURL:
		return newEndpoint(host, 0)
	}
	return newEndpoint("", 0)
}

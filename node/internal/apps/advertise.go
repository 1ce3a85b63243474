package apps

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"github.com/quorate/quorate/node/internal/env"
)

var hostName = regexp.MustCompile(`^[a-z0-9_]([a-z0-9_.-]{0,251}[a-z0-9.])?$`)

func (a Config) scheme() string {
	if a.secure() {
		return "https"
	}
	return "http"
}

// advertised returns the addresses in Advertise as URLs. What an address leaves out is taken from the port.
func (a Config) advertised() (all []*url.URL, err error) {
	for _, given := range strings.Fields(strings.ReplaceAll(a.Advertise, ",", " ")) {
		bad := func(why, do string) error {
			return env.RefuseConfig(fmt.Sprintf("Apps has %s with the advertised address %q", a.Name, given), why, do)
		}
		text := strings.ToLower(strings.TrimSuffix(given, "/"))
		if ip, err := netip.ParseAddr(text); err == nil && ip.Is6() {
			text = "[" + text + "]"
		}
		if !strings.Contains(text, "://") {
			text = a.scheme() + "://" + text
		}
		u, err := url.Parse(text)
		if err != nil {
			u = &url.URL{}
		}
		ip, _ := netip.ParseAddr(u.Hostname())
		port, _ := strconv.Atoi(cmp.Or(u.Port(), strconv.Itoa(a.Port)))
		switch {
		case a.Port == 0:
			return nil, bad("it applies only to the port for etcd's clients", "set port, or remove advertise")
		case text != u.Scheme+"://"+u.Host || (!ip.IsValid() && !hostName.MatchString(u.Hostname())) || port < 1 || port > 65535:
			return nil, bad("it is not a host with an optional port", "write it as in etcd1.example.org:2379")
		case ip.IsUnspecified():
			return nil, bad("no client can connect to it", "name the host as its clients do, or remove advertise")
		case u.Scheme != a.scheme():
			return nil, bad("the port speaks "+a.scheme(), "omit "+u.Scheme+"://, or change plain and cert_file")
		}
		all = append(all, &url.URL{Scheme: u.Scheme, Host: net.JoinHostPort(u.Hostname(), strconv.Itoa(port))})
	}
	return all, nil
}

// advertisedHosts returns the names and IP addresses in Advertise.
func (a Config) advertisedHosts() (hosts []string) {
	all, _ := a.advertised() // Check has refused what is wrong
	for _, u := range all {
		hosts = append(hosts, u.Hostname())
	}
	return hosts
}

// urls says where callers reach the port.
func (s *app) urls() (texts []string) {
	all, _ := s.advertised()
	if len(all) == 0 {
		all = append(all, &url.URL{Scheme: s.scheme(), Host: net.JoinHostPort(s.host(), strconv.Itoa(s.Port))})
	}
	for _, u := range all {
		texts = append(texts, u.String())
	}
	return texts
}

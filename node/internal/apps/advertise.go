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

	"github.com/quorate/quorate/internal/problem/field"
	"github.com/quorate/quorate/node/internal/env"
)

var hostName = regexp.MustCompile(`^[a-z0-9_]([a-z0-9_.-]{0,251}[a-z0-9.])?$`)

func (cfg Config) scheme() string {
	if cfg.usesTLS() {
		return "https"
	}
	return "http"
}

// advertisedURLs returns the addresses in Advertise as URLs. What an address leaves out is taken from the port.
func (cfg Config) advertisedURLs() (all []*url.URL, err error) {
	for given := range strings.FieldsSeq(strings.ReplaceAll(cfg.Advertise, ",", " ")) {
		bad := func(why, do string) error {
			return env.RefuseConfig(fmt.Sprintf(field.Apps+" has %s with the advertised address %q", cfg.Name, given), why, do)
		}
		text := strings.ToLower(strings.TrimSuffix(given, "/"))
		if ip, err := netip.ParseAddr(text); err == nil && ip.Is6() {
			text = "[" + text + "]"
		}
		if !strings.Contains(text, "://") {
			text = cfg.scheme() + "://" + text
		}
		u, err := url.Parse(text)
		if err != nil {
			u = &url.URL{}
		}
		ip, _ := netip.ParseAddr(u.Hostname())
		port, _ := strconv.Atoi(cmp.Or(u.Port(), strconv.Itoa(cfg.Port)))
		validHost := ip.IsValid() || hostName.MatchString(u.Hostname())
		validPort := port >= 1 && port <= 65535
		switch {
		case cfg.Port == 0:
			return nil, bad("it applies only to the port for etcd's clients", `set "port", or remove "advertise"`)
		case text != u.Scheme+"://"+u.Host || !validHost || !validPort:
			return nil, bad("it is not a host with an optional port", "write it as in etcd1.example.org:2379")
		case ip.IsUnspecified():
			return nil, bad("no client can connect to it", `name the host as its clients do, or remove "advertise"`)
		case u.Scheme != cfg.scheme():
			return nil, bad("the port speaks "+cfg.scheme(), "omit "+u.Scheme+`://, or change "plain" and "cert_file"`)
		}
		all = append(all, &url.URL{Scheme: u.Scheme, Host: net.JoinHostPort(u.Hostname(), strconv.Itoa(port))})
	}
	return all, nil
}

// advertisedHosts returns the names and IP addresses in Advertise.
func (cfg Config) advertisedHosts() (hosts []string) {
	all, _ := cfg.advertisedURLs() // validated by Check
	for _, u := range all {
		hosts = append(hosts, u.Hostname())
	}
	return hosts
}

// urls returns the client URLs of the port.
func (a *app) urls() (texts []string) {
	all, _ := a.advertisedURLs()
	if len(all) == 0 {
		all = append(all, &url.URL{Scheme: a.scheme(), Host: net.JoinHostPort(a.host(), strconv.Itoa(a.Port))})
	}
	for _, u := range all {
		texts = append(texts, u.String())
	}
	return texts
}

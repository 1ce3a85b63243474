package etcdconf

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

const requestTimeout = 5 * time.Second

// A member is an entry of etcd's member list.
type member struct {
	ID       uint64
	Name     string // empty until it has started
	PeerURLs []string
}

// readMembers fetches the member list of the etcd process, and records its addresses as this host sees them.
func (s *Settings) readMembers(ctx context.Context, p process) error {
	var addresses []netip.Addr // of etcd's own network
	err := inNetnsOf(p, func() error {
		all, err := net.InterfaceAddrs()
		for _, a := range all {
			if prefix, err := netip.ParsePrefix(a.String()); err == nil && !prefix.Addr().IsLinkLocalUnicast() {
				addresses = append(addresses, prefix.Addr())
			}
		}
		return err
	})
	var members []member
	if err == nil {
		members, err = s.fetchMembers(ctx, p, addresses)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	s.liveMembers = err == nil
	if err != nil {
		s.addNote("cannot list etcd's members on its peer port: %v", err)
	}
	var list []string
	for _, m := range members {
		for _, url := range m.PeerURLs {
			list = append(list, cmp.Or(m.Name, strconv.FormatUint(m.ID, 16))+"="+url)
		}
		if m.Name == s.get("name").Value { // etcd reads this flag only at its first start
			s.set("initial-advertise-peer-urls", strings.Join(m.PeerURLs, ","), "etcd's list of members")
		}
	}
	slices.Sort(list)
	if s.liveMembers {
		s.set("initial-cluster", strings.Join(list, ","), "etcd's list of members")
	}
	if hasOwnNetns(p) {
		s.mapContainerAddrs(addresses)
	}
	return nil
}

func hasOwnNetns(p process) bool {
	ours, _ := os.Readlink("/proc/thread-self/ns/net")
	theirs, _ := os.Readlink(p.procPath("ns", "net"))
	return ours != theirs
}

// fetchMembers queries etcd's peer port. Unlike the client port, it needs no user, and accepts etcd's own certificate.
func (s *Settings) fetchMembers(ctx context.Context, p process, addresses []netip.Addr) (members []member, err error) {
	t := translation{Settings: s}
	listeners := t.endpoints("listen-peer-urls")
	if s.get("listen-peer-urls").Value == "" {
		listeners = []endpoint{{host: "localhost", port: 2380}}
	}
	err = errors.New("it has none on TCP")
	for _, l := range listeners {
		ip, _ := netip.ParseAddr(l.host)
		hosts := addresses // etcd may admit its certificate from only one of them
		if !ip.IsUnspecified() {
			hosts = []netip.Addr{cmp.Or(ip, netip.AddrFrom4([4]byte{127, 0, 0, 1}))}
		}
		for _, host := range hosts {
			if members, err = s.fetchMembersFrom(ctx, p, netip.AddrPortFrom(host, uint16(l.port)), l.tls); err == nil {
				return members, nil
			}
		}
	}
	return nil, err
}

func (s *Settings) fetchMembersFrom(ctx context.Context, p process, at netip.AddrPort, secure bool) (members []member, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var raw net.Conn
	if err := inNetnsOf(p, func() (err error) {
		raw, err = new(net.Dialer).DialContext(ctx, "tcp", at.String())
		return err
	}); err != nil {
		return nil, err
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	conn := raw
	if secure {
		pair, err := s.peerCertificate(p)
		if err != nil {
			return nil, err
		}
		// The server needs no check: the address is on this host, and the process itself listens there.
		conn = tls.Client(raw, &tls.Config{
			InsecureSkipVerify:   true,
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil },
		})
	}
	fmt.Fprintf(conn, "GET /members HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n", at) // a write error shows in the read
	resp, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, 1<<20)), nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if json.NewDecoder(resp.Body).Decode(&members) != nil || len(members) == 0 {
		return nil, fmt.Errorf("%s answered %s, without members", at, resp.Status)
	}
	return members, nil
}

// peerCertificate returns the certificate that etcd presents to its peers.
func (s *Settings) peerCertificate(p process) (tls.Certificate, error) {
	read := func(name, generated string) ([]byte, error) {
		autoTLS := filepath.Join(s.dataDir(), "fixtures", "peer", generated)
		return p.readFile(s.path(cmp.Or(s.get("peer-client-"+name).Value, s.get("peer-"+name).Value, autoTLS)))
	}
	cert, err := read("cert-file", "cert.pem")
	key, keyErr := read("key-file", "key.pem")
	if err = cmp.Or(err, keyErr); err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

// mapContainerAddrs replaces the addresses in inner, which belong to a container's network. Only the advertised URLs
// show how the host forwards ports to the container.
func (s *Settings) mapContainerAddrs(inner []netip.Addr) {
	t := translation{Settings: s}
	isInner := func(e endpoint) bool {
		ip, _ := netip.ParseAddr(e.host)
		return !e.isLoopback() && slices.Contains(inner, ip)
	}
	var outer, listen []string
	advertised := slices.DeleteFunc(t.endpoints("advertise-client-urls"), isInner)
	for _, e := range advertised {
		outer = append(outer, e.String())
	}
	for _, l := range t.endpoints("listen-client-urls") {
		if !l.isLoopback() {
			l.host = "0.0.0.0"
			if i := slices.IndexFunc(advertised, func(e endpoint) bool { return e.tls == l.tls }); i >= 0 {
				l.port = advertised[i].port
			}
		}
		listen = append(listen, l.String())
	}
	s.set("listen-client-urls", strings.Join(listen, ","), "")
	s.set("advertise-client-urls", strings.Join(outer, ","), "")
	s.addNote("etcd runs in a container with a network of its own, and the ports that this host " +
		`forwards to it cannot be seen: compare "port" and "listen" with what its clients use`)
	if members := t.endpoints("initial-cluster"); len(members) > 1 && slices.ContainsFunc(members, isInner) {
		s.addNote(`etcd's members know each other by the addresses of their containers: put the addresses of their hosts into "join"`)
	}
}

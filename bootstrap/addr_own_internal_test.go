package bootstrap

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/hostaddr"
	"github.com/quorate/quorate/internal/problem"
)

func TestOwnAddr(t *testing.T) {
	ap, ad := netip.MustParseAddrPort, netip.MustParseAddr
	three := []netip.AddrPort{ap("10.0.0.1:4780"), ap("10.0.0.2:4780"), ap("10.0.0.3:4780")}
	local := []netip.AddrPort{ap("127.0.0.1:1"), ap("127.0.0.1:2"), ap("127.0.0.1:3")}
	lo := ad("127.0.0.1")
	for _, tt := range []struct {
		name     string
		explicit string
		listen   netip.Addr
		seeds    []netip.AddrPort
		port     int
		ifs      []netip.Addr
		route    map[netip.AddrPort]netip.Addr
		own      string // "" = refused
		self     string
		why      string
	}{
		{
			name:  "the seed that is this machine",
			seeds: three,
			port:  4780,
			ifs:   []netip.Addr{lo, ad("192.168.7.7"), ad("10.0.0.2")},
			route: map[netip.AddrPort]netip.Addr{three[0]: ad("192.168.7.7")},
			own:   "10.0.0.2",
			self:  "10.0.0.2:4780",
		},
		{
			name:  "none is: the route",
			seeds: three,
			port:  4780,
			ifs:   []netip.Addr{lo, ad("10.0.0.9")},
			route: map[netip.AddrPort]netip.Addr{three[0]: ad("10.0.0.9")},
			own:   "10.0.0.9",
		},
		{
			name:  "our address on another port is not us",
			seeds: three,
			port:  4790,
			ifs:   []netip.Addr{ad("10.0.0.2")},
			route: map[netip.AddrPort]netip.Addr{three[0]: ad("10.0.0.2")},
			own:   "10.0.0.2",
		},
		{name: "the route to a later seed", seeds: three, port: 4780, route: map[netip.AddrPort]netip.Addr{three[2]: ad("10.0.0.9")}, own: "10.0.0.9"},
		{name: "explicit", explicit: "203.0.113.5", seeds: three, port: 4780, ifs: []netip.Addr{ad("10.0.0.9")}, own: "203.0.113.5"},
		{
			name:     "explicit and a seed, behind NAT",
			explicit: "10.0.0.3",
			seeds:    three,
			port:     4780,
			ifs:      []netip.Addr{ad("192.168.7.7")},
			own:      "10.0.0.3",
			self:     "10.0.0.3:4780",
		},
		{name: "listened on", listen: ad("10.0.0.3"), seeds: three, port: 4780, own: "10.0.0.3", self: "10.0.0.3:4780"},
		{name: "listening on all", listen: ad("::"), seeds: three, port: 4780, ifs: []netip.Addr{ad("10.0.0.1")}, own: "10.0.0.1", self: "10.0.0.1:4780"},
		{name: "all on loopback", seeds: local, port: 2, ifs: []netip.Addr{lo}, own: "127.0.0.1", self: "127.0.0.1:2"},
		{name: "loopback, not a seed", seeds: local, port: 9, ifs: []netip.Addr{lo}, route: map[netip.AddrPort]netip.Addr{local[0]: lo}, own: "127.0.0.1"},
		{
			name:  "IPv6",
			seeds: []netip.AddrPort{ap("[fd00::1]:4780")},
			port:  4780,
			route: map[netip.AddrPort]netip.Addr{ap("[fd00::1]:4780"): ad("fd00::9")},
			own:   "fd00::9",
		},

		{name: "no network", seeds: three, port: 4780, ifs: []netip.Addr{lo}, why: "no route to 10.0.0.3:4780"},
		{
			name:  "only a link-local way",
			seeds: three,
			port:  4780,
			route: map[netip.AddrPort]netip.Addr{three[0]: ad("169.254.3.3"), three[1]: ad("169.254.3.3"), three[2]: ad("169.254.3.3")},
			why:   "link-local",
		},
		{name: "loopback among others", explicit: "127.0.0.1", seeds: three, port: 4780, why: "cannot reach this one's loopback"},
		{name: "listening on loopback among others", listen: lo, seeds: three, port: 4780, why: "cannot reach this one's loopback"},
		{name: "explicit unspecified", explicit: "0.0.0.0", seeds: three, port: 4780, why: "no particular machine"},
		{name: "explicit name", explicit: "gw-a", seeds: three, port: 4780, why: "a name may resolve to another machine"},
		{name: "explicit zone", explicit: "fe80::1%eth0", seeds: three, port: 4780, why: "link-local"},
		{name: "explicit with a port", explicit: "10.0.0.1:4780", seeds: three, port: 4780, why: "it has a port"},
		{
			name:  "two seeds are this machine",
			seeds: three,
			port:  4780,
			ifs:   []netip.Addr{ad("10.0.0.1"), ad("10.0.0.2")},
			why:   "each entry must be a different machine",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			o := OwnAddr{Explicit: tt.explicit, Listen: tt.listen, Seeds: tt.seeds, Port: tt.port, host: hostNet{
				addrs: func() ([]netip.Addr, error) { return tt.ifs, nil },
				route: func(to netip.AddrPort) (netip.Addr, error) {
					if a, ok := tt.route[to]; ok {
						return a, nil
					}
					return netip.Addr{}, errors.New("network is unreachable")
				},
			}}
			own, self, err := o.Find()
			if tt.own == "" {
				var p *problem.Error
				if !errors.Is(err, ErrAdvertise) || !errors.As(err, &p) || p.Code != "advertise" || !strings.Contains(p.Why, tt.why) || p.Do == "" {
					t.Errorf("err = %v, want a problem that says %q", err, tt.why)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if own.String() != tt.own || self.IsValid() != (tt.self != "") || (self.IsValid() && self.String() != tt.self) {
				t.Errorf("own %v, self %v; want %s, %s", own, self, tt.own, tt.self)
			}
		})
	}
}

// TestOwnAddrHere uses this machine's real loopback interface.
func TestOwnAddrHere(t *testing.T) {
	own, self, err := OwnAddr{Seeds: []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:1")}, Port: 1}.Find()
	if err != nil || own != netip.MustParseAddr("127.0.0.1") || self.Port() != 1 {
		t.Errorf("own %v, self %v, err %v", own, self, err)
	}
	a, err := hostaddr.Source(netip.MustParseAddrPort("127.0.0.1:9"))
	if err != nil || !a.IsLoopback() {
		t.Errorf("route to loopback leaves from %v, %v", a, err)
	}
}

// With host names in the join list, the node advertises its address on the network that routes to the others.
func TestOwnAddrByNames(t *testing.T) {
	ad := netip.MustParseAddr
	lan, uplink := ad("10.0.0.2"), ad("192.168.7.7")
	list, err := ParseJoin([]string{"n1", "n2", "n3"}, BasePort)
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name    string
		ifs     []netip.Addr
		gateway bool
		dns     map[string]string // lookups of other names hang
		known   string
		want    netip.Addr
		took    time.Duration
	}{
		{name: "one address", ifs: []netip.Addr{ad("127.0.0.1"), lan, ad("fe80::1")}, want: lan},
		{name: "DNS leads to another machine", ifs: []netip.Addr{uplink, lan}, gateway: true, dns: map[string]string{"n1": "10.0.0.1"}, want: lan},
		{
			name:    "only to the last one",
			ifs:     []netip.Addr{uplink, lan},
			gateway: true,
			dns:     map[string]string{"n1": "127.0.1.1", "n3": "10.0.0.3"},
			want:    lan,
			took:    1500 * time.Millisecond,
		},
		{name: "DNS is silent", ifs: []netip.Addr{uplink, lan}, gateway: true, want: uplink, took: dnsTimeout},
		{name: "a node with data does not wait", ifs: []netip.Addr{uplink, lan}, gateway: true, known: "10.0.0.1:4781", want: lan},
		{name: "nothing to go by", ifs: []netip.Addr{uplink, lan}, took: dnsTimeout},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := OwnAddr{Port: BasePort, host: hostNet{
					addrs: func() ([]netip.Addr, error) { return tt.ifs, nil },
					route: func(to netip.AddrPort) (netip.Addr, error) {
						switch {
						case to.Addr().IsLoopback():
							return ad("127.0.0.1"), nil
						case netip.MustParsePrefix("10.0.0.0/24").Contains(to.Addr()):
							return lan, nil
						case tt.gateway:
							return uplink, nil
						}
						return netip.Addr{}, errors.New("network is unreachable")
					},
				}}
				search := Search{Names: list.Names, Resolve: func(ctx context.Context, host string) ([]netip.Addr, error) {
					if at, ok := tt.dns[host]; ok {
						return []netip.Addr{ad(at)}, nil
					}
					<-ctx.Done()
					return nil, ctx.Err()
				}}
				var known []rules.KnownNode
				if tt.known != "" {
					known = []rules.KnownNode{{RPC: netip.MustParseAddrPort(tt.known)}}
				}
				start := time.Now()
				own, _, err := o.Locate(t.Context(), search, "n2:4780", known).Find()
				if took := time.Since(start); own != tt.want || (err == nil) != tt.want.IsValid() || took != tt.took {
					t.Errorf("%v after %v, %v; want %v after %v", own, took, err, tt.want, tt.took)
				}
			})
		})
	}
}

func TestForbiddenNetlinkIsNamed(t *testing.T) {
	forbidden := hostNet{addrs: func() ([]netip.Addr, error) { return nil, hostaddr.ErrForbidden }}
	_, _, err := OwnAddr{Explicit: "10.0.0.1", host: forbidden}.Find()
	if p, ok := errors.AsType[*problem.Error](err); !ok || !strings.Contains(p.Do, "AF_NETLINK") {
		t.Errorf("the error is %v", err)
	}
}

package address

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/lan"
)

// The machine of TestRule has an uplink with the default route on lan0, and the cluster's network on lan1.
const (
	uplink  = "10.98.0.1"
	private = "10.50.0.1"
	alias   = "10.50.0.11"

	addPrivate = "address add 10.50.0.1/24 dev lan1"
	addAlias   = "address add 10.50.0.11/24 dev lan1"
	flush      = "address flush dev lan1"
	outage     = "outage"
)

type step struct {
	ip   string // commands for ip
	dns  string // if not empty, what the node's own name resolves to from now on, or outage
	want string // the advertised address, or "" if the node waits for one
}

func TestRule(t *testing.T) {
	flapping := func(dns string) []step {
		return []step{
			{dns: dns, want: uplink}, {ip: addPrivate, want: private},
			{ip: "link set lan1 down", want: private}, {ip: "link set lan1 up", want: private},
			{ip: flush, want: uplink}, {ip: addPrivate, want: private},
			{ip: flush, want: uplink}, {ip: addPrivate, want: private},
		}
	}
	waiting := []step{
		{}, {ip: "address add 10.50.0.100/32 dev lan1 valid_lft 10 preferred_lft 10"},
		{ip: addPrivate, want: private}, {ip: addAlias, want: private}, {ip: flush}, {ip: addAlias, want: alias},
	}
	for name, tt := range map[string]struct {
		join, advertise, previous string
		paired                    bool
		steps                     []step
	}{
		"listed address":     {join: "10.50.0.1 10.50.0.2", steps: flapping("")},
		"unlisted machine":   {join: "10.50.0.2", steps: flapping("")},
		"host name":          {join: "own other", steps: flapping(private)},
		"Debian":             {join: "own other", steps: flapping("127.0.1.1")},
		"systemd-resolved":   {join: "own other", steps: flapping(uplink + " " + private)},
		"pool":               {join: "dns:other", steps: flapping("")},
		"no DNS":             {join: "own other", steps: flapping(outage)},
		"interface":          {join: "own other", advertise: "lan1", steps: waiting},
		"subnet":             {join: "own other", advertise: "10.50.0.0/24", steps: waiting},
		"configuration wins": {join: "10.50.0.1", advertise: "lan0", steps: []step{{ip: addPrivate, want: uplink}}},
		"entry wins": {join: "own other", steps: []step{
			{ip: addPrivate, dns: alias, want: private}, {ip: addAlias, want: alias}, {dns: outage, want: alias}, {dns: private, want: private},
		}},
		"restart without DNS": {join: "own other", previous: alias, steps: []step{{ip: addPrivate + "\n" + addAlias, dns: outage, want: alias}}},
		"restart from uplink": {join: "own other", previous: uplink, steps: []step{{ip: addPrivate, dns: outage, want: private}}},
		"virtual IP": {join: "own other", steps: []step{
			{ip: addPrivate + "\naddress add 10.50.0.100/32 dev lan1 valid_lft 10 preferred_lft 10", dns: "10.50.0.100", want: private},
		}},
		"route change": {join: "10.98.0.2", steps: []step{{ip: addPrivate, want: uplink}, {ip: "route add 10.98.0.2 via 10.50.0.254", want: uplink}}},
		"new default":  {join: "10.7.0.2", steps: []step{{ip: addPrivate, want: uplink}, {ip: "route replace default via 10.50.0.254", want: uplink}}},
		"paired":       {paired: true, steps: []step{{ip: addPrivate, want: private}, {ip: "route add 10.50.0.2 via 10.98.0.254", want: uplink}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			machine := newMachine(t)
			list, err := bootstrap.ParseJoin(strings.Fields(tt.join), bootstrap.BasePort)
			if err != nil {
				t.Fatal(err)
			}
			var dns resolver
			find := bootstrap.OwnAddr{Explicit: tt.advertise, Seeds: list.Addrs, Port: bootstrap.BasePort, Unlisted: len(list.Addrs) == 0}
			search := bootstrap.Search{Names: list.Names, Pools: list.Pools, Resolve: dns.resolve}
			own := newAdvertiser()
			own.Names = NewNames(find, search, list.Is(bootstrap.BasePort, "own"))
			state := rules.State{Peers: []rules.KnownNode{{RPC: netip.MustParseAddrPort("10.50.0.2:4781")}}}
			state.Advertised, _ = netip.ParseAddrPort(tt.previous + ":4781")
			var advertised netip.Addr
			for i, s := range tt.steps {
				if _, err := machine.IP(s.ip); err != nil {
					t.Fatal(err)
				}
				if s.dns != "" {
					dns.own = s.dns
				}
				machine.Do(func() {
					own.Names.Prefetch(t.Context())
					if !advertised.IsValid() || own.DetectChange(false, alwaysMove) {
						advertised, err = own.Choose(find, state, tt.paired)
					}
					if own.DetectChange(false, alwaysMove) {
						t.Errorf("step %d: it moves again, to %v", i, own.Next())
					}
				})
				p := own.Problem()
				waits := p != nil && strings.Contains(p.What, "waits for an address")
				if waits != (s.want == "") || (!waits && advertised.String() != s.want) {
					t.Fatalf("step %d %+v: it advertises %v, with the error %v and the problem %v", i, s, advertised, err, p)
				}
			}
		})
	}
}

// A machine without a default route moves to another subnet, while its join list keeps the former addresses.
func TestRenumberedWithoutDefaultRoute(t *testing.T) {
	t.Parallel()
	machine := newMachine(t)
	find := bootstrap.OwnAddr{Seeds: []netip.AddrPort{netip.MustParseAddrPort("10.50.0.2:4780")}, Port: bootstrap.BasePort}
	own := newAdvertiser()
	own.Names = NewNames(find, bootstrap.Search{}, "")
	var advertised netip.Addr
	for i, s := range []struct {
		ip     string
		passed time.Duration
		want   string
	}{
		{ip: "route del default\n" + addPrivate, want: private},
		{ip: flush, want: private},
		{passed: renumberDelay, want: private}, // the other network is no new one
		{ip: "address add 10.60.0.1/24 dev lan1", want: "10.60.0.1"},
		{ip: addPrivate, want: private},
		{ip: flush + "\naddress add 10.70.0.1/24 dev lan1", want: private}, // it waits again
	} {
		if _, err := machine.IP(s.ip); err != nil {
			t.Fatal(err)
		}
		own.unroutedSince = own.unroutedSince.Add(-s.passed)
		var err error
		machine.Do(func() {
			if !advertised.IsValid() || own.DetectChange(true, alwaysMove) {
				advertised, err = own.Choose(find, rules.State{Member: true}, false)
			}
		})
		if err != nil || advertised.String() != s.want {
			t.Fatalf("step %d %+v: it advertises %v, with the error %v", i, s, advertised, err)
		}
	}
}

// All machines have lost their addresses on the LAN for a while, and have learnt those of each other's uplinks.
func TestPairedNodeReturnsToItsLAN(t *testing.T) {
	t.Parallel()
	machine := newMachine(t)
	find := bootstrap.OwnAddr{Port: bootstrap.BasePort, Unlisted: true}
	own := newAdvertiser()
	own.Names = NewNames(find, bootstrap.Search{}, "")
	for i, s := range []struct{ ip, peer, want string }{
		{addPrivate, "10.50.0.2", private},
		{flush, "10.50.0.2", uplink},
		{"address add 192.168.1.1/24 dev lan1", "10.99.0.1", uplink},
		{addPrivate, "10.99.0.1", private},
	} {
		if _, err := machine.IP(s.ip); err != nil {
			t.Fatal(err)
		}
		state := rules.State{Peers: []rules.KnownNode{{RPC: netip.MustParseAddrPort(s.peer + ":4781")}}}
		machine.Do(func() {
			if got, err := own.Choose(find, state, true); err != nil || got.String() != s.want {
				t.Errorf("step %d %+v: it advertises %v, with the error %v", i, s, got, err)
			}
		})
	}
}

func newMachine(t *testing.T) *lan.Namespace {
	l, err := lan.New(1)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(l.Close)
	_, err = l.Machines[0].IP("route add default via 10.98.0.254")
	if err := errors.Join(err, l.Plug(0, 1)); err != nil {
		t.Fatal(err)
	}
	return l.Machines[0]
}

type resolver struct{ own, others string }

func (r *resolver) resolve(_ context.Context, host string) ([]netip.Addr, error) {
	if r.own == outage {
		return nil, errors.New("no name server")
	}
	if host != "own" {
		return []netip.Addr{netip.MustParseAddr(cmp.Or(r.others, "10.50.0.2"))}, nil
	}
	var addrs []netip.Addr
	for text := range strings.FieldsSeq(r.own) {
		addrs = append(addrs, netip.MustParseAddr(text))
	}
	return addrs, nil
}

package bootstrap_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/problem"
)

func TestParseJoin(t *testing.T) {
	for _, tt := range []struct {
		name string
		in   []string
		want []string
	}{
		{"none", nil, []string{"*"}},
		{"names", []string{"N2.Acme.lan.", " n1.acme.lan:4790", "10.0.0.3", "cafe", "3f2a", "db_1"},
			[]string{"10.0.0.3:4780", "3f2a:4780", "cafe:4780", "db_1:4780", "n1.acme.lan:4790", "n2.acme.lan:4780"}},
		{"localhost", []string{"localhost:2", "LocalHost"}, []string{"127.0.0.1:2", "127.0.0.1:4780"}},
		{"what only helps to find is not hashed", []string{"n1", "dns:app", "n2"}, []string{"n1:4780", "n2:4780"}},
		{"no machine", []string{"DNS: app:4790", "dns:other"}, []string{"*"}},
		{"machines called dns and exec", []string{"dns:1", "exec:2"}, []string{"dns:1", "exec:2"}},
		{"default port, order", []string{"10.0.0.3", " 10.0.0.1 ", "10.0.0.2:4790"}, []string{"10.0.0.1:4780", "10.0.0.2:4790", "10.0.0.3:4780"}},
		{"IPv6", []string{"[fd00::2]:99", "fd00::1", "[fd00::3]"}, []string{"[fd00::1]:4780", "[fd00::2]:99", "[fd00::3]:4780"}},
		{"IPv4 in IPv6", []string{"::ffff:10.0.0.1", "[::ffff:10.0.0.2]:7"}, []string{"10.0.0.1:4780", "10.0.0.2:7"}},
		{"one text for one address", []string{"fd00:0:0::01"}, []string{"[fd00::1]:4780"}},
		{"all on loopback", []string{"127.0.0.1:1", "127.0.0.1:2", "[::1]:2"}, []string{"127.0.0.1:1", "127.0.0.1:2", "[::1]:2"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			seeds, err := bootstrap.ParseJoin(tt.in, bootstrap.BasePort)
			if err != nil {
				t.Fatal(err)
			}
			if got := seeds.Texts(); !slices.Equal(got, tt.want) {
				t.Errorf("seeds = %q, want %q", got, tt.want)
			}
		})
	}
}

// TestParseJoinRefuses checks that each error gives the cause and the remedy.
func TestParseJoinRefuses(t *testing.T) {
	for _, tt := range []struct {
		name string
		in   []string
		why  string // part of Why
		do   string // part of Do
	}{
		{"empty", []string{""}, "it is empty", "write an IP address"},
		{"names in one entry", []string{"n1 n2"}, "several entries", "n1.acme.lan"},
		{"URL", []string{"https://n1:4780"}, "a URL", "host name"},
		{"name with an umlaut", []string{"büro"}, "xn--", "host name"},
		{"name with an empty part", []string{"n1..lan"}, "1 to 63", "host name"},
		{"name with a bad port", []string{"n1:x"}, "not a number", "host name"},
		{"name twice", []string{"n1", "N1.:4780"}, "counted wrong", "remove one of the two"},
		{"name beside loopback", []string{"n1", "localhost"}, "a different machine on each node", "host name"},
		{"a letter in an address", []string{"10.0.0.1O"}, "", "write an IP address"},
		{"a secret", []string{"quorate1-" + strings.Repeat("a", 55)}, "names or addresses", "host name"},
		{"a command", []string{"exec:/bin/peers"}, "only peer run", "Discover"},
		{"dns without a name", []string{"dns:"}, "must follow", "dns:app"},
		{"dns with an address", []string{"dns:10.0.0.1"}, "must follow", "dns:app"},
		{"number", []string{"10.0.0"}, "not an IP address", "write an IP address"},
		{"port 0", []string{"10.0.0.1:0"}, "1 to 65535", "gossip port of that machine"},
		{"port too high", []string{"10.0.0.1:65536"}, "not a number from 1 to 65535", "write an IP address"},
		{"port of letters", []string{"10.0.0.1:x"}, "not a number", "write an IP address"},
		{"brackets", []string{"[fd00::1"}, "brackets", "[fd00::1]:4780"},
		{"IPv6 with a port but no brackets", []string{"fd00::1:4780"}, "needs brackets", "[fd00::1]:4780"},
		{"zone", []string{"fe80::1%eth0"}, "its zone has no meaning on another host", "static, DHCP or unique local"},
		{"zone and port", []string{"[fe80::1%eth0]:4780"}, "its zone has no meaning on another host", "static, DHCP or unique local"},
		{"link-local", []string{"169.254.1.1"}, "one link only", "static, DHCP or unique local"},
		{"unspecified", []string{"0.0.0.0"}, "no particular machine", "ip -brief address"},
		{"unspecified IPv6", []string{"[::]:4780"}, "no particular machine", "ip -brief address"},
		{"multicast", []string{"224.0.0.1"}, "multicast or broadcast", "ip -brief address"},
		{"broadcast", []string{"255.255.255.255"}, "multicast or broadcast", "ip -brief address"},
		{"twice", []string{"10.0.0.1", "10.0.0.2", "10.0.0.1:4780"}, "counted wrong", "remove one of the two"},
		{"twice in two notations", []string{"10.0.0.1", "::ffff:10.0.0.1"}, "counted wrong", "remove one of the two"},
		{"loopback beside others", []string{"127.0.0.1", "10.0.0.2"}, "a different machine on each node", "ip -brief address"},
		{"loopback IPv6 beside others", []string{"10.0.0.2", "[::1]:4780"}, "a different machine on each node", "ip -brief address"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			seeds, err := bootstrap.ParseJoin(tt.in, bootstrap.BasePort)
			wantProblem(t, err, bootstrap.ErrJoin, "join", tt.why, tt.do)
			if seeds.Machines() != 0 {
				t.Errorf("seeds = %v beside the error", seeds)
			}
		})
	}
}

// wantProblem checks the sentinel, code, cause and remedy of err.
func wantProblem(t *testing.T, err, sentinel error, code, why, do string) {
	t.Helper()
	p, ok := errors.AsType[*problem.Error](err)
	if !errors.Is(err, sentinel) || !ok {
		t.Fatalf("err = %v, want a problem that is %v", err, sentinel)
	}
	if p.Code != code || !strings.Contains(p.Why, why) || !strings.Contains(p.Do, do) {
		t.Errorf("problem = %+v, want code %q, why with %q, do with %q", p.Problem, code, why, do)
	}
}

func FuzzParseJoin(f *testing.F) {
	for _, s := range []string{
		"10.0.0.1", "[fd00::1]:4780", "fd00::1:4780", "fe80::1%eth0", "a:b", "[", "]:", "::", ":1", "1.2.3.4:5:6",
		"N1.lan.:7", "dns:app", "dns::", "localhost:", "exec:1",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		seeds, err := bootstrap.ParseJoin([]string{s}, bootstrap.BasePort)
		if err != nil {
			if !errors.Is(err, bootstrap.ErrJoin) {
				t.Errorf("untyped error %v", err)
			}
			return
		}
		if seeds.Machines() == 0 {
			return
		}
		again, err := bootstrap.ParseJoin(seeds.Texts(), 1)
		if err != nil || !slices.Equal(again.Texts(), seeds.Texts()) {
			t.Errorf("%q is %v, which reads back as %v, %v", s, seeds, again, err)
		}
	})
}

func TestOwnName(t *testing.T) {
	l, err := bootstrap.ParseJoin([]string{"n1.acme.lan", "n2", "gw.a.lan", "gw.b.lan", "n3:4790"}, bootstrap.BasePort)
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ name, host, want string }{
		{"N1.Acme.lan.", "n2", "n1.acme.lan:4780"},
		{"Gateway", "n1", "n1.acme.lan:4780"},
		{"", "n2.localdomain", "n2:4780"},
		{"gw", "gw", ""},
		{"gw", "gw.b.lan", "gw.b.lan:4780"},
		{"n3", "n3", ""}, // another port
		{"n10", "3f2a", ""},
	} {
		if got := l.Is(bootstrap.BasePort, tt.name, tt.host); got != tt.want {
			t.Errorf("name %q on host %q is %q, want %q", tt.name, tt.host, got, tt.want)
		}
	}
}

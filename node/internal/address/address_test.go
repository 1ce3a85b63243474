package address

import (
	"errors"
	"log/slog"
	"net/netip"
	"testing"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/problem"
)

func newAdvertiser() *Advertiser {
	return &Advertiser{Names: &Names{}, Log: slog.New(slog.DiscardHandler)}
}

func alwaysMove() bool { return true }

// The advertised address is verified once the network is up.
func TestNetworkComesUp(t *testing.T) {
	for _, tt := range []struct{ was, is, want string }{
		{"10.0.0.1", "10.0.0.1", ""},
		{"10.0.0.1", "10.0.0.2", "this machine's address is 10.0.0.2, but it advertises 10.0.0.1 to the others"},
	} {
		u := newAdvertiser()
		u.find, u.current, u.startedOffline = bootstrap.OwnAddr{Explicit: tt.is}, candidate{addr: netip.MustParseAddr(tt.was)}, true
		u.problem.Store(&problem.Problem{What: "there is no network"})
		u.DetectChange(false, alwaysMove)
		var got string
		if p := u.problem.Load(); p != nil {
			got = p.What
		}
		if got != tt.want {
			t.Errorf("%s, now %s: %q, want %q", tt.was, tt.is, got, tt.want)
		}
	}
}

// An address change is reported with advice: to its peers the node just looks unreachable.
func TestAddressChangeIsDetected(t *testing.T) {
	seeds := []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:4780")}
	for _, tt := range []struct{ was, is, want string }{
		{"192.0.2.1", "192.0.2.2", "this machine's address is 192.0.2.2, but it advertises 192.0.2.1 to the others"},
		{"192.0.2.1", "192.0.2.1", ""},
	} {
		a := newAdvertiser()
		if _, err := a.Choose(bootstrap.OwnAddr{Explicit: tt.was, Seeds: seeds}, rules.State{}, false); err != nil {
			t.Fatal(err)
		}
		a.find.Explicit = tt.is
		a.DetectChange(false, alwaysMove)
		var got string
		if p := a.problem.Load(); p != nil {
			got = p.What
		}
		if got != tt.want {
			t.Errorf("%s, now %s: %q, want %q", tt.was, tt.is, got, tt.want)
		}
	}
}

// A node that has moved to a fallback address, which the machine keeps, goes back when it can.
func TestAddressComesBack(t *testing.T) {
	a := newAdvertiser()
	for _, addr := range []string{"192.0.2.1", "127.0.0.1"} {
		if _, err := a.Choose(bootstrap.OwnAddr{Explicit: addr}, rules.State{}, false); err != nil {
			t.Fatal(err)
		}
	}
	a.find.Explicit = "192.0.2.1"
	if !a.DetectChange(false, alwaysMove) || a.DetectChange(false, alwaysMove) {
		t.Error("want exactly one restart")
	}
}

func FuzzCheck(f *testing.F) {
	accepted := map[string]bool{
		"10.0.0.1": true, "wg0": true, "eth0.100": true, "br-lan": true, "10.0.0.7/24": true, "fd00::/8": true, "0.0.0.0/0": true,
		"n1.acme.lan": false, "localhost": false, "10.0.0": false, "10.0.0.0/33": false, "169.254.0.0/16": false, "eth0 eth1": false,
	}
	for text := range accepted {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		err := Check(bootstrap.OwnAddr{Explicit: text})
		want, listed := accepted[text]
		if (listed && want != (err == nil)) || (err != nil && !errors.Is(err, bootstrap.ErrAdvertise)) {
			t.Errorf("%q: %v", text, err)
		}
	})
}

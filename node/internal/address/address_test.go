package address

import (
	"net/netip"
	"testing"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/problem"
)

// Once the network is up it is seen whether the others were told right.
func TestPluggedIn(t *testing.T) {
	for _, tt := range []struct{ was, is, say string }{
		{"10.0.0.1", "10.0.0.1", ""},
		{"10.0.0.1", "10.0.0.2", "this machine's address is 10.0.0.2, but it advertises 10.0.0.1 to the others"},
	} {
		u := Own{find: bootstrap.OwnAddr{Explicit: tt.is}, mine: netip.MustParseAddr(tt.was), unplugged: true}
		u.problem.Store(&problem.Problem{What: "there is no network"})
		u.Moved()
		var got string
		if p := u.problem.Load(); p != nil {
			got = p.What
		}
		if got != tt.say {
			t.Errorf("%s, now %s: %q, want %q", tt.was, tt.is, got, tt.say)
		}
	}
}

// A machine whose address changes while its node runs says so, and what to do: to the
// others it is just gone. One that has a further address now is still where it was.
func TestAddressChangesMeanwhile(t *testing.T) {
	seeds := []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:4780")}
	for _, tt := range []struct{ was, is, say string }{
		{"192.0.2.1", "192.0.2.2", "this machine's address is 192.0.2.2, but it advertises 192.0.2.1 to the others"},
		{"127.0.0.1", "192.0.2.2", ""},
	} {
		var a Own
		if _, err := a.Choose(bootstrap.OwnAddr{Explicit: tt.was, Seeds: seeds}, bootstrap.State{}, false); err != nil {
			t.Fatal(err)
		}
		a.find.Explicit = tt.is
		a.Moved()
		var got string
		if p := a.problem.Load(); p != nil {
			got = p.What
		}
		if got != tt.say {
			t.Errorf("%s, now %s: %q, want %q", tt.was, tt.is, got, tt.say)
		}
	}
}

// A node that has moved to a fallback address, which the machine keeps, goes back when it can.
func TestAddressComesBack(t *testing.T) {
	var a Own
	for _, addr := range []string{"192.0.2.1", "127.0.0.1"} {
		if _, err := a.Choose(bootstrap.OwnAddr{Explicit: addr}, bootstrap.State{}, false); err != nil {
			t.Fatal(err)
		}
	}
	a.find.Explicit = "192.0.2.1"
	if !a.Moved() || a.Moved() {
		t.Error("it must begin again, once")
	}
}

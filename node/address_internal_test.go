package node

import (
	"net/netip"
	"testing"

	"github.com/quorate/quorate/bootstrap"
)

// Once the network is up it is seen whether the others were told right.
func TestPluggedIn(t *testing.T) {
	for _, tt := range []struct{ was, is, say string }{
		{"10.0.0.1", "10.0.0.1", ""},
		{"10.0.0.1", "10.0.0.2", "this machine's address is 10.0.0.2, but it advertises 10.0.0.1 to the others"},
	} {
		u := ownAddress{find: bootstrap.OwnAddr{Explicit: tt.is}, mine: netip.MustParseAddr(tt.was), unplugged: true}
		u.problem.Store(&Problem{What: "there is no network"})
		u.look()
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
		var n Node
		if _, err := n.ownAddr(bootstrap.OwnAddr{Explicit: tt.was, Seeds: seeds}); err != nil {
			t.Fatal(err)
		}
		n.address.find.Explicit = tt.is
		n.address.look()
		var got string
		if p := n.address.problem.Load(); p != nil {
			got = p.What
		}
		if got != tt.say {
			t.Errorf("%s, now %s: %q, want %q", tt.was, tt.is, got, tt.say)
		}
	}
}

// A node that has moved to a stand-in, which the machine keeps, goes back when it can.
func TestAddressComesBack(t *testing.T) {
	var n Node
	for _, addr := range []string{"192.0.2.1", "127.0.0.1"} {
		if _, err := n.ownAddr(bootstrap.OwnAddr{Explicit: addr}); err != nil {
			t.Fatal(err)
		}
	}
	n.address.find.Explicit = "192.0.2.1"
	if !n.address.look() || n.address.look() {
		t.Error("it must begin again, once")
	}
}

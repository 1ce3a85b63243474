package address

import (
	"net/netip"
	"testing"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/lan"
)

// Before DHCP has responded, a virtual IP is the machine's only address, and the source of its packets.
func TestVirtualIPIsNotAdvertised(t *testing.T) {
	l, err := lan.New(1)
	if err != nil {
		t.Skip(err)
	}
	defer l.Close()
	machine := l.Machines[0]
	seeds := func(addr string) []netip.AddrPort { return []netip.AddrPort{netip.MustParseAddrPort(addr)} }
	for _, tc := range []struct{ change, want string }{
		{"address flush dev lan0 scope global\naddress add 10.98.0.100/24 dev lan0 valid_lft 10 preferred_lft 10", Loopback},
		{"address add 10.98.0.1/24 dev lan0 valid_lft 600 preferred_lft 600", "10.98.0.1"},
	} {
		if _, err := machine.IP(tc.change); err != nil {
			t.Fatal(err)
		}
		for _, o := range []bootstrap.OwnAddr{{Unlisted: true}, {Seeds: seeds("10.98.0.2:4780")}, {Seeds: seeds("10.98.0.100:4780"), Port: 4780}} {
			machine.Do(func() {
				if got, err := newAdvertiser().Choose(o, rules.State{}, true); got.String() != tc.want {
					t.Errorf("%+v: it advertises %v (%v), want %s", o, got, err, tc.want)
				}
			})
		}
	}
}

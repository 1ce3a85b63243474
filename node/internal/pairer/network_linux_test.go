//go:build full

package pairer

import (
	"errors"
	"net"
	"net/netip"
	"testing"

	"github.com/quorate/quorate/internal/lan"
	"github.com/quorate/quorate/node/internal/pairing"
)

func TestLinkLocalInviter(t *testing.T) {
	l, err := lan.New(2)
	if err != nil {
		t.Skip(err)
	}
	defer l.Close()
	var inviter net.Listener
	l.Machines[1].Do(func() { inviter, err = net.Listen("tcp", "10.98.0.2:4781") })
	if err != nil {
		t.Fatal(err)
	}
	defer inviter.Close()
	for _, tt := range []struct {
		at, advertised string
		want           error
	}{
		{"10.98.0.2:4781", "127.0.0.1:4780", nil},
		{"169.254.7.2:4781", "10.98.0.2:4780", nil},
		{"169.254.7.2:4781", "127.0.0.1:4780", ErrPairing},
		{"169.254.7.2:4781", "10.98.0.1:4780", ErrPairing},
		{"169.254.7.2:4781", "10.98.0.200:4780", ErrPairing},
		{"169.254.7.2:4781", "172.17.0.1:4780", ErrPairing},
	} {
		l.Machines[0].Do(func() {
			err = checkRoute(t.Context(), pairing.Grant{Join: []string{tt.advertised}}, netip.MustParseAddrPort(tt.at))
		})
		if !errors.Is(err, tt.want) {
			t.Errorf("%+v: %v", tt, err)
		}
	}
}

package hostaddr_test

import (
	"net/netip"
	"os"
	"testing"

	"github.com/quorate/quorate/internal/hostaddr"
	"github.com/quorate/quorate/internal/lan"
)

func TestPrefersTemporary(t *testing.T) {
	l, err := lan.New(1)
	if err != nil {
		t.Skip(err)
	}
	defer l.Close()
	machine := l.Machines[0]
	for _, tt := range []struct {
		mode, add, own string
		want           bool
	}{
		{"2", "fd00::1/64 nodad", "fd00::1", false}, // there is no temporary address
		{"2", "fd01::1/64 nodad mngtmpaddr", "fd01::1", true},
		{"2", "10.99.0.1/24", "10.99.0.1", false},
		{"1", "fd02::1/64 nodad mngtmpaddr", "fd02::1", false},
	} {
		machine.Do(func() { err = os.WriteFile("/proc/sys/net/ipv6/conf/lan0/use_tempaddr", []byte(tt.mode), 0) })
		if err != nil {
			t.Skip(err)
		}
		if _, err := machine.IP("address add " + tt.add + " dev lan0"); err != nil {
			t.Skip(err)
		}
		machine.Do(func() {
			if device, got := hostaddr.PrefersTemporary(netip.MustParseAddr(tt.own)); got != tt.want || (got && device != "lan0") {
				t.Errorf("%+v: got %v on %q", tt, got, device)
			}
		})
	}
}

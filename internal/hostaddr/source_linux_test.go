package hostaddr_test

import (
	"net"
	"os"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/hostaddr"
	"github.com/quorate/quorate/internal/lan"
	"github.com/quorate/quorate/internal/testenv"
)

// With privacy extensions, only a dialer with PreferStableSource connects from the stable address.
func TestPreferStableSource(t *testing.T) {
	l, err := lan.New(1)
	if err != nil {
		t.Skip(err)
	}
	defer l.Close()
	machine := l.Machines[0]
	machine.Do(func() { err = os.WriteFile("/proc/sys/net/ipv6/conf/lan0/use_tempaddr", []byte("2"), 0) })
	if err != nil {
		t.Skip(err)
	}
	if _, err := machine.IP("address add fd01::1/64 nodad mngtmpaddr dev lan0"); err != nil {
		t.Skip(err)
	}
	source := func(d net.Dialer) (ip string) {
		machine.Do(func() {
			if c, err := d.Dial("udp", "[fd01::2]:9"); err == nil { // it sends nothing
				ip = c.LocalAddr().(*net.UDPAddr).IP.String()
				c.Close()
			}
		})
		return ip
	}
	testenv.Eventually(t, time.Minute, "the kernel prefers a temporary address", func() bool {
		ip := source(net.Dialer{})
		return ip != "" && ip != "fd01::1"
	})
	if ip := source(net.Dialer{Control: hostaddr.PreferStableSource}); ip != "fd01::1" {
		t.Errorf("the source is %q", ip)
	}
}

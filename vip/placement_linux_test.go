package vip

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/internal/lan"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
)

// A logFile collects the log of a call of Hold.
type logFile struct{ *os.File }

func (l logFile) has(text string) bool {
	return strings.Contains(string(must(os.ReadFile(l.Name()))), text)
}

// The machine boots before its DHCP server. Later its own addresses move to another device.
func TestWaitForDevice(t *testing.T) {
	testenv.Long(t)
	s, n := newTestLAN(t, 1), nodetest.New(t)
	check(s.Plug(0, 1))
	s.ip(0, "address flush dev lan0 scope global")
	dhcp := must(s.open(0, "dhcp", []netip.Prefix{netip.MustParsePrefix("10.96.0.9/32")}, "lan0")) // Hold takes the machine's thread
	configure := func(request netlink.HeaderType, device string) {
		dev, _ := dhcp.getLink(device)
		for _, own := range []string{"10.98.0.1/24", "fd98::1/64"} {
			check(dhcp.modifyAddress(request, 0, deviceAddr{netip.MustParsePrefix(own), dev.index, time.Hour}))
		}
	}
	log := logFile{must(os.CreateTemp(t.TempDir(), ""))}
	defer log.Close()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	defer func() { cancel(); t.Log(<-ended) }()
	go func() {
		ended <- s.hold(ctx, n, Options{Addresses: both, WaitForDevice: true, Logger: slog.New(slog.NewTextHandler(log, nil))})
	}()
	s.eventually("Hold logs that it waits", func() bool { return log.has("waits for a device") || len(ended) > 0 })
	if len(ended) > 0 {
		t.Fatal("Hold has returned")
	}
	configure(unix.RTM_NEWADDR, "lan0")
	s.holder(-1, lan.Ping)

	configure(unix.RTM_DELADDR, "lan0")
	configure(unix.RTM_NEWADDR, "lan1")
	s.eventually("the address is on the other device alone", func() bool {
		devices := ""
		for _, a := range must(dhcp.stableAddresses()) {
			if a.Addr() == ipv4 {
				devices += dhcp.deviceName(a.index)
			}
		}
		return devices == "lan1"
	})
}

// The device gets its own addresses while it has the virtual ones. They and their routes survive what follows.
func TestOwnAddressComesLater(t *testing.T) {
	for name, then := range map[string]func(*testLAN, *term){
		"killed": func(s *testLAN, _ *term) { s.ip(0, "address del 10.98.0.100/24 dev lan0") }, // as when it expires
		"ended":  func(_ *testLAN, term *term) { check(term.release()) },
		"renewed": func(s *testLAN, term *term) {
			for _, change := range []string{"", "address flush dev lan0 scope global"} {
				s.ip(0, change)
				if change != "" {
					check(term.updatePlacement()) // as the health check does
				}
				term.refreshedAt = time.Time{}
				check(term.renew(longLease()))
				all := s.ip(0, "address show lan0")
				narrow := strings.Contains(all, "0.100/32") && strings.Contains(all, "::100/128")
				if !narrow || strings.Count(all, "100/") != 2 {
					s.t.Errorf("after %q the device has:\n%s", change, all)
				}
				if change == "" {
					s.expectOwnAddresses()
				}
			}
			s.addOwnAddresses()
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestLAN(t, 1)
			s.ip(0, "address flush dev lan0 scope global")
			s.Machines[0].Do(func() {
				for _, device := range []string{"all", "lan0"} {
					check(os.WriteFile("/proc/sys/net/ipv4/conf/"+device+"/promote_secondaries", []byte("0"), 0))
				}
			})
			term := &term{machine: must(s.open(0, "web", both, "lan0"))}
			check(term.renew(longLease()))
			s.addOwnAddresses()
			then(s, term)
			s.expectOwnAddresses()
		})
	}
}

func (s *testLAN) addOwnAddresses() {
	s.ip(0, "address add 10.98.0.1/24 dev lan0", "address add fd98::1/64 dev lan0 nodad", "route replace 10.95.0.0/24 via 10.98.0.200 src 10.98.0.1")
}

func (s *testLAN) expectOwnAddresses() {
	s.t.Helper()
	routes, err := s.Machines[0].IP("route get 10.98.0.200", "route get 10.95.0.1", "route get fd98::200", "route get fibmatch fd98::200")
	own := strings.Count(routes, "src 10.98.0.1 ") == 2 && strings.Contains(routes, "src fd98::1 ")
	if !own || strings.Contains(routes, "expires") {
		s.t.Errorf("the machine's own addresses or routes have changed (%v):\n%s", err, routes)
	}
}

// A slowSocket is a real netlink socket that simulates one process pause, after the kernel has built the first part of
// a response.
type slowSocket struct {
	netlink.Socket
	fd        int
	afterSend func()
}

func (s *slowSocket) Send(m netlink.Message) error {
	err := unix.Send(s.fd, must(m.MarshalBinary()), 0)
	s.afterSend()
	s.afterSend = func() {}
	return err
}

func (s *slowSocket) ReceiveIter() iter.Seq2[netlink.Message, error] {
	return func(yield func(netlink.Message, error) bool) {
		part := make([]byte, 1<<16)
		for _, m := range must(syscall.ParseNetlinkMessage(part[:must(unix.Read(s.fd, part))])) {
			head := netlink.Header{Type: netlink.HeaderType(m.Header.Type), Flags: netlink.HeaderFlags(m.Header.Flags), Sequence: m.Header.Seq}
			if !yield(netlink.Message{Header: head, Data: m.Data}, nil) {
				return
			}
		}
	}
}

// Another name gives up its addresses while this one lists them, so that the kernel skips some.
func TestInterruptedList(t *testing.T) {
	s := newTestLAN(t, 1)
	var many []netip.Prefix
	for i := range maxAddresses {
		many = append(many, netip.MustParsePrefix(fmt.Sprintf("10.98.0.%d/24", 11+i)))
	}
	sites, web := &term{machine: must(s.open(0, "sites", many, ""))}, &term{machine: must(s.open(0, "web", both, ""))}
	check(sites.renew(longLease()))
	check(web.renew(longLease()))
	slow := &slowSocket{afterSend: func() { check(sites.release()) }}
	s.Machines[0].Do(func() {
		slow.fd = must(unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_ROUTE))
	})
	defer unix.Close(slow.fd)
	web.route = netlink.NewConn(slow, 0)
	if err := web.release(); err != nil || s.has(0) {
		t.Errorf("release returns %v, and leaves:\n%s", err, s.ip(0, "address show lan0"))
	}
}

// The holder's own connections to the addresses get an error when it stops, or starts again after a kill. Its other
// connections stay.
func TestOwnConnections(t *testing.T) {
	testenv.Long(t)
	s, n := newTestLAN(t, 1), nodetest.New(t)
	var server net.Listener
	s.Machines[0].Do(func() { server = must(net.Listen("tcp", ":7000")) })
	defer server.Close()
	dial := func(host string) (c net.Conn) {
		s.Machines[0].Do(func() { c = must(net.Dial("tcp", net.JoinHostPort(host, "7000"))) })
		t.Cleanup(func() { c.Close() })
		return c
	}
	other := dial("10.98.0.1")
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		holder := s.start(0, n, 10*time.Second)
		s.holder(-1, lan.Probe)
		own := []net.Conn{dial(ipv4.String()), dial(ipv6.String())}
		check(holder.Process.Signal(signal))
		holder.Wait()
		if signal == syscall.SIGKILL {
			must(s.open(0, "web", both, ""))
		}
		for _, c := range own {
			if _, err := c.Write([]byte("?")); err != nil {
				continue
			}
			if err := must(s.open(0, "look", []netip.Prefix{hostPrefix(ipv4.Next())},
				"")).resetOwnConnections([]netip.Addr{ipv4, ipv6}); errors.Is(err, errNoReset) {
				t.Skip(err)
			}
			t.Fatalf("%v: the connection to %v has no error", signal, c.RemoteAddr())
		}
	}
	if _, err := other.Write([]byte("?")); err != nil {
		t.Errorf("a connection to the machine's own address: %v", err)
	}
}

package appport

import (
	"io"
	"log/slog"
	"net"
	"net/netip"
	"testing"
	"time"
)

// fakeConn is a connection from any address.
type fakeConn struct {
	net.Conn
	from netip.Addr
}

func (c fakeConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(c.from, 40000))
}
func (c fakeConn) LocalAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 2379} }

// A plain port admits its network and loopback. Its group applies to all callers on this machine, and to no others.
func TestPlain(t *testing.T) {
	type caller struct {
		from, network string
		group, in     bool
	}
	callers := []caller{
		{"192.0.2.7", "192.0.2.0/25", false, true},
		{"::ffff:192.0.2.7", "192.0.2.0/25", false, true},
		{"192.0.2.200", "192.0.2.0/25", false, false},
		{"2001:db8::1", "0.0.0.0/0", false, false},
		{"fe80::dead:1%eth9", "fe80::/64", false, true},
		{"127.0.0.1", "192.0.2.0/25", false, true},
		{"127.0.0.9", "192.0.2.0/25", true, false},
		{"192.0.2.77", "192.0.2.0/25", true, true},
	}
	own, _ := net.InterfaceAddrs()
	for _, a := range own {
		network := netip.MustParsePrefix(a.String())
		callers = append(callers, caller{network.Addr().String(), network.String(), true, false})
	}
	for _, c := range callers {
		cfg := Config{From: netip.MustParsePrefix(c.network), Raw: true, Log: slog.New(slog.DiscardHandler)}
		if c.group {
			cfg.Group = &Group{owner: func(_, _ netip.AddrPort) (int, error) { return 54321, nil }}
		}
		p := New(cfg)
		near, far := net.Pipe()
		go p.handleConn(fakeConn{far, netip.MustParseAddr(c.from)}, func() {})
		go func() {
			if in, err := p.All.Accept(); err == nil {
				io.WriteString(in, "in")
				in.Close()
			}
		}()
		near.SetDeadline(time.Now().Add(time.Minute))
		if got, err := io.ReadAll(near); err != nil || c.in != (string(got) == "in") {
			t.Errorf("%+v got %q, %v", c, got, err)
		}
		p.Close()
	}
}

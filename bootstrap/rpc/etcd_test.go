package rpc_test

import (
	"errors"
	"io"
	"net"
	"testing"

	"github.com/quorate/quorate/bootstrap/rpc"
)

// A proxy node learns the member's cluster, or that it is full, and then reads what etcd says.
func TestGreeting(t *testing.T) {
	const cluster, settings = 0x0102030405060708, "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
	id := acme(t)
	for _, tt := range []struct {
		name    string
		member  func(net.Conn)
		cluster uint64
		err     error
	}{
		{"it serves", func(c net.Conn) { rpc.Greet(c, cluster, false); io.WriteString(c, settings) }, cluster, nil},
		{"it does not greet", func(c net.Conn) { io.WriteString(c, settings) }, 0, nil},
		{"it is full", func(c net.Conn) { rpc.Greet(c, cluster, true) }, 0, rpc.ErrFull},
		{"it knows no leader", func(net.Conn) {}, 0, rpc.ErrUnreachable},
		{"it ends in its greeting", func(c net.Conn) { io.WriteString(c, "\x00\x00\x12\x04\x00\x00\x00\x00\x00\xf0\xc1\x01") }, 0, rpc.ErrUnreachable},
	} {
		t.Run(tt.name, func(t *testing.T) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			s, err := rpc.Serve(rpc.ServerConfig{Listener: l, TLS: id.server, Cluster: "acme", PeerStatus: newPeerStatus, Etcd: tt.member})
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			c, err := newClient(t, "acme", id.client, nil).Etcd(t.Context(), l.Addr().(*net.TCPAddr).AddrPort(), nil)
			if !errors.Is(err, tt.err) {
				t.Fatalf("got %v, want %v", err, tt.err)
			}
			if err != nil {
				return
			}
			defer c.Close()
			if rest, _ := io.ReadAll(c); c.Cluster != tt.cluster || string(rest) != settings {
				t.Errorf("cluster %x, and then %q", c.Cluster, rest)
			}
		})
	}
}

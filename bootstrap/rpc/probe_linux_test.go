package rpc_test

import (
	"net"
	"net/netip"
	"testing"

	"github.com/quorate/quorate/bootstrap/rpc"
)

// A request from 127.0.0.1 to 127.0.0.2 stands for one from another machine.
func TestReachedNamesLocalAddress(t *testing.T) {
	t.Parallel()
	for listen, want := range map[string]int{"127.0.0.1": 0, "127.0.0.2": 1} {
		l, err := net.Listen("tcp", listen+":0")
		if err != nil {
			t.Fatal(err)
		}
		id, reached := acme(t), make(chan netip.Addr, 8)
		server, err := rpc.Serve(rpc.ServerConfig{Listener: l, TLS: id.server, Cluster: "acme", PeerStatus: newPeerStatus,
			Reached: func(_ rpc.Caller, local netip.Addr) { reached <- local }})
		if err != nil {
			t.Fatal(err)
		}
		defer server.Close()
		if _, err := newClient(t, "acme", id.client, nil).Probe(t.Context(), l.Addr().(*net.TCPAddr).AddrPort(), caller); err != nil {
			t.Fatal(err)
		}
		if got := len(reached); got != want || (got > 0 && (<-reached).String() != listen) {
			t.Errorf("at %s: %d calls, want %d with that address", listen, got, want)
		}
	}
}

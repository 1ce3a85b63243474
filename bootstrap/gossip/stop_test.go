package gossip_test

import (
	"net/netip"
	"testing"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/bootstrap/rules"
)

func TestGossipRefusesToStart(t *testing.T) {
	t.Parallel()
	good := gossip.Peer{
		ID:     rules.NewState().ID,
		Boot:   "b",
		Gossip: netip.MustParseAddrPort("127.0.0.1:1"),
		RPC:    netip.MustParseAddrPort("127.0.0.1:2"),
		Raft:   netip.MustParseAddrPort("127.0.0.1:3"),
	}
	wide := good
	wide.Gossip = netip.MustParseAddrPort("0.0.0.0:1")
	for _, tt := range []struct {
		name    string
		cluster string
		key     []byte
		self    gossip.Peer
	}{
		{"short key", "acme", []byte("secret"), good},
		{"no cluster", "", gossipKey(), good},
		{"unspecified address", "acme", gossipKey(), wide},
		{"no ID", "acme", gossipKey(), gossip.Peer{}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := bind(t)
			if g, err := gossip.Start(gossip.Config{Cluster: tt.cluster, Key: tt.key, Self: tt.self, TCP: s.TCP, UDP: s.UDP}); err == nil {
				g.Close()
				t.Fatal("it starts")
			}
			again, err := bootstrap.Bind(loopback, rules.Ports{Gossip: s.Ports.Gossip}, rules.Ports{})
			if err != nil {
				t.Fatalf("its sockets were left open: %v", err)
			}
			again.Close()
		})
	}
}

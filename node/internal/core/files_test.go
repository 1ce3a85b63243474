package core

import (
	"maps"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
)

func TestReplacedNodes(t *testing.T) {
	t.Parallel()
	own := netip.MustParseAddrPort("192.0.2.1:1")
	a := netip.MustParseAddrPort("192.0.2.2:1")
	b := netip.MustParseAddrPort("192.0.2.2:2")
	var none netip.AddrPort
	type nodes = []bootstrap.NodeStatus
	at := func(id string, addr netip.AddrPort, alive bool, since int64) bootstrap.NodeStatus {
		return bootstrap.NodeStatus{ID: id, Founder: rules.Founder{RPC: addr}, Gossip: alive, GossipSince: time.Unix(since, 0)}
	}
	for name, c := range map[string]struct {
		others nodes
		want   []string
	}{
		"each has its address":      {nodes{at("x", a, true, 1), at("y", b, true, 2)}, nil},
		"gossip is blocked":         {nodes{at("x", a, false, 1)}, nil},
		"no address is known":       {nodes{at("x", none, true, 1), at("y", none, true, 2)}, nil},
		"this machine was wiped":    {nodes{at("old", own, true, 1)}, []string{"old"}},
		"another machine was wiped": {nodes{at("old", a, true, 1), at("new", a, true, 2)}, []string{"old"}},
		"gossip has noticed since":  {nodes{at("old", a, false, 3), at("new", a, true, 2)}, []string{"old"}},
	} {
		for range 2 {
			if got := slices.Sorted(maps.Keys(replacedNodes(own, c.others))); !slices.Equal(got, c.want) {
				t.Errorf("%s: %v are replaced, want %v", name, got, c.want)
			}
			slices.Reverse(c.others)
		}
	}
}

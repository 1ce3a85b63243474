package gossip_test

import (
	"bytes"
	"io"
	"log"
	"net/netip"
	"os"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/memberlist"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/testenv"
)

// TestGossipAddresses lets pairs of nodes find each other that listen on one
// address or on all, and advertise IPv4 or IPv6. What they advertise is never
// the unspecified address.
func TestGossipAddresses(t *testing.T) {
	t.Parallel()
	v4 := loopback
	v6 := netip.MustParseAddr("::1")
	all := netip.Addr{}
	for _, tt := range []struct {
		name           string
		listen         netip.Addr
		advertise      netip.Addr
		other, otherAd netip.Addr
	}{
		{"all interfaces, IPv4", all, v4, all, v4},
		{"one address and all", v4, v4, all, v4},
		{"unspecified IPv4", netip.MustParseAddr("0.0.0.0"), v4, v4, v4},
		{"IPv6", v6, v6, v6, v6},
		{"all interfaces, IPv6", all, v6, netip.MustParseAddr("::"), v6},
		{"both families", all, v4, all, v6},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			key := gossipKey()
			start := func(listen, advertise netip.Addr, seeds ...netip.AddrPort) *gossiper {
				s, err := bootstrap.Bind(listen, rules.Ports{}, rules.Ports{})
				if err != nil {
					t.Fatal(err)
				}
				return startGossip(t, gossipOptions{key: key, sockets: s, advertise: advertise, seeds: seeds, quick: true})
			}
			a := start(tt.listen, tt.advertise)
			b := start(tt.other, tt.otherAd, a.addr)
			if p := a.until(t, "b is there", alive(1))[0]; p.Gossip != b.addr {
				t.Errorf("b is at %v, want %v", p.Gossip, b.addr)
			}
			if p := b.until(t, "a is there", alive(1))[0]; p.Gossip != a.addr {
				t.Errorf("a is at %v, want %v", p.Gossip, a.addr)
			}
			testenv.Eventually(t, testTimeout, "a UDP ack is recorded", func() bool { return !a.Peers()[0].UDP.IsZero() })
		})
	}
}

// TestGossipPlaintext checks that otherwise valid unencrypted gossip is ignored.
func TestGossipPlaintext(t *testing.T) {
	t.Parallel()
	key := gossipKey()
	a := startGossip(t, gossipOptions{key: key})
	meta, err := os.ReadFile("testdata/meta-v1.json")
	if err != nil {
		t.Fatal(err)
	}
	spy := &spyDelegate{meta: bytes.TrimSpace(meta)}
	c := memberlist.DefaultLocalConfig()
	c.Name = "00c0ffee12345678"
	c.Label = "acme"
	c.BindAddr = "127.0.0.1"
	c.BindPort = 0
	c.AdvertiseAddr = "127.0.0.1"
	c.Logger = log.New(io.Discard, "", 0)
	c.GossipVerifyIncoming, c.GossipVerifyOutgoing = false, false
	c.Events, c.Delegate = spy, spy
	m, err := memberlist.Create(c)
	if err != nil {
		t.Fatal(err)
	}
	defer m.Shutdown()
	for range 10 { // memberlist drops an exchange whose caller hangs up early, with or without a key
		if _, err := m.Join([]string{a.addr.String()}); err == nil {
			t.Error("a node without a key joined")
		}
	}
	b := startGossip(t, gossipOptions{key: key, seeds: []netip.AddrPort{a.addr}})
	a.until(t, "one with the key is there", func(p []gossip.Peer) bool {
		return slices.ContainsFunc(p, func(p gossip.Peer) bool { return p.ID == b.id })
	})
	if p := a.Peers(); len(p) != 1 {
		t.Errorf("plaintext was accepted: %+v", p)
	}
	if n := spy.joined.Load(); n != 1 { // itself
		t.Errorf("a node without a key knows %d nodes", n)
	}
}

type spyDelegate struct {
	meta   []byte
	joined atomic.Int64
}

func (s *spyDelegate) NotifyJoin(*memberlist.Node)     { s.joined.Add(1) }
func (s *spyDelegate) NotifyLeave(*memberlist.Node)    {}
func (s *spyDelegate) NotifyUpdate(*memberlist.Node)   {}
func (s *spyDelegate) NodeMeta(int) []byte             { return s.meta }
func (s *spyDelegate) NotifyMsg([]byte)                {}
func (s *spyDelegate) GetBroadcasts(int, int) [][]byte { return nil }
func (s *spyDelegate) LocalState(bool) []byte          { return nil }
func (s *spyDelegate) MergeRemoteState([]byte, bool)   {}

package gossip

import (
	"bytes"
	"net"
	"net/netip"
	"testing"
	"time"
)

// A beacon of the same cluster leads to its sender; others are ignored.
func TestBeacon(t *testing.T) {
	t.Parallel()
	a, b := startTuned(t, nil), startTuned(t, nil)
	key := bytes.Repeat([]byte{7}, 32)
	for name, packet := range map[string][]byte{
		"another secret":  sealBeacon(bytes.Repeat([]byte{8}, 32), "acme", a.cfg.Self.Gossip),
		"another cluster": sealBeacon(key, "other", a.cfg.Self.Gossip),
		"cut off":         sealBeacon(key, "acme", a.cfg.Self.Gossip)[:20],
		"no address":      sealBeacon(key, "acme", netip.AddrPort{}),
	} {
		if at, ok := openBeacon(key, "acme", packet); ok {
			t.Errorf("%s: %v was heard", name, at)
		}
	}
	for end := time.Now().Add(30 * time.Second); ; time.Sleep(5 * time.Millisecond) {
		if p := b.Peers(); len(p) == 1 && p[0].ID == a.cfg.Self.ID && p[0].Alive {
			return
		}
		if time.Now().After(end) {
			t.Fatal("the beacon's sender was not discovered")
		}
		if err := a.transport.send(sealBeacon(key, "acme", a.cfg.Self.Gossip), b.cfg.Self.Gossip); err != nil {
			t.Fatal(err)
		}
	}
}

// Only a member that sees no majority of the join list sends beacons.
func TestLostMajority(t *testing.T) {
	alive := map[string]Peer{"b": {Alive: true}}
	for _, tt := range []struct {
		phase string
		peers map[string]Peer
		want  bool
	}{
		{"member", nil, true}, {"started", nil, true}, {"waiting", nil, false}, {"member", alive, false}, {"member", map[string]Peer{"b": {}}, true},
	} {
		g := &Gossip{cfg: Config{Seeds: make([]netip.AddrPort, 3)}, self: Peer{Phase: tt.phase}, peers: tt.peers}
		if got := g.lostMajority(); got != tt.want {
			t.Errorf("%s that sees %v: %v", tt.phase, tt.peers, got)
		}
	}
}

func TestBroadcastAddress(t *testing.T) {
	for network, want := range map[string]string{
		"10.50.0.7/24":  "10.50.0.255",
		"172.16.5.1/12": "172.31.255.255",
		"10.0.0.1/32":   "invalid IP",
		"10.0.0.1/31":   "invalid IP",
		"fd00::1/64":    "ff02::1%eth0",
	} {
		ip, n, err := net.ParseCIDR(network)
		if err != nil {
			t.Fatal(err)
		}
		if got := Broadcast(&net.IPNet{IP: ip, Mask: n.Mask}, "eth0").String(); got != want {
			t.Errorf("%s: %s, want %s", network, got, want)
		}
	}
}

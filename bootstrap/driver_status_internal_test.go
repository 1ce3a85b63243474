package bootstrap

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
)

// Replaced machines stay in the status, but must not delay the report of a closed gossip port.
func TestGossipTimeout(t *testing.T) {
	now := time.Now()
	ago := func(d time.Duration) time.Time { return now.Add(-d) }
	five := slices.Repeat([]NodeStatus{{Responds: true, Gossip: true, GossipSince: ago(time.Hour)}}, 5)
	for _, tt := range []struct {
		name string
		more NodeStatus // three of these, beside five live nodes
		want time.Duration
	}{
		{"gone", NodeStatus{GossipSince: ago(time.Minute)}, 20 * time.Second},
		{"never seen", NodeStatus{}, 20 * time.Second},
		{"just gone", NodeStatus{GossipSince: ago(time.Second)}, 32 * time.Second},
		{"only in gossip", NodeStatus{Gossip: true, GossipSince: ago(time.Hour)}, 32 * time.Second},
		{"only in the cluster RPC", NodeStatus{Responds: true, GossipSince: ago(time.Hour)}, 32 * time.Second},
	} {
		if got := gossipTimeout(slices.Concat(five, slices.Repeat([]NodeStatus{tt.more}, 3)), now); got != tt.want {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
	}
	if got := gossipTimeout(five[:2], now); got != udpTimeout {
		t.Errorf("a small cluster: got %v, want %v", got, udpTimeout)
	}
}

// TestGossipProblem checks when a disagreement between gossip and the cluster RPC is reported.
func TestGossipProblem(t *testing.T) {
	now := time.Now()
	ago := func(d time.Duration) time.Time { return now.Add(-d) }
	for _, tt := range []struct {
		name string
		n    NodeStatus
		want string
	}{
		{"all is well", NodeStatus{Responds: true, Gossip: true, GossipSince: ago(time.Hour), UDP: ago(time.Second)}, ""},
		{"UDP is blocked from the start", NodeStatus{Responds: true, Gossip: true, GossipSince: ago(time.Minute)}, "gossip-udp"},
		{"UDP is blocked now", NodeStatus{Responds: true, Gossip: true, GossipSince: ago(time.Hour), UDP: ago(time.Minute)}, "gossip-udp"},
		{"not yet probed", NodeStatus{Responds: true, Gossip: true, GossipSince: ago(5 * time.Second)}, ""},
		{"gossip is blocked", NodeStatus{Responds: true, GossipSince: ago(time.Minute), UDP: ago(2 * time.Minute)}, "gossip-dead"},
		{"it has just died in gossip", NodeStatus{Responds: true, GossipSince: ago(time.Second)}, ""},
		{"after a long silence", NodeStatus{Responds: true, GossipSince: ago(time.Second), UDP: ago(udpTimeout)}, "gossip-dead"},
		{"it responds at another address", NodeStatus{Responds: true, GossipSince: ago(time.Minute), Status: &rules.PeerStatus{FallbackSince: now}}, ""},
		{"it is off", NodeStatus{GossipSince: ago(time.Hour)}, ""},
		{"RPC is blocked", NodeStatus{Gossip: true, GossipSince: ago(time.Hour)}, ""},
		{"gossip never saw it", NodeStatus{Responds: true}, ""},
		{"foreign", NodeStatus{Responds: true, Foreign: true, GossipSince: ago(time.Hour)}, ""},
	} {
		tt.n.Founder.Gossip = netip.MustParseAddrPort("10.0.0.2:4780")
		p, ok := tt.n.gossipProblem(now, udpTimeout)
		if p.Code != tt.want || ok != (tt.want != "") {
			t.Errorf("%s: %v", tt.name, p)
		}
	}
}

func TestConflictsAreShown(t *testing.T) {
	d := bareDriver(t, func() (rules.PeerStatus, error) { return rules.PeerStatus{}, rpc.ErrUnreachable })
	g := &conflicting{}
	d.cfg.Gossip = g
	own, other := d.cfg.Own.Advertise.Gossip, netip.MustParseAddrPort("10.0.0.9:4780")
	g.all = append(g.all, gossip.Conflict{ID: d.state.ID, Have: own, Other: other, Seen: time.Now()})
	g.all = append(g.all, gossip.Conflict{ID: "1111111111111111", Have: own, Other: other, Seen: time.Now().Add(-time.Hour)})
	if p := d.conflictProblems(); len(p) != 1 || p[0].Code != "gossip-conflict" {
		t.Errorf("problems = %v", p)
	}
	if twins := d.duplicateAddrs(); len(twins) != 1 || twins[0] != netip.MustParseAddrPort("10.0.0.9:4781") {
		t.Errorf("our twin is asked at %v", twins)
	}
}

// A node that has moved causes a conflict only until its old address is known to be dead.
func TestConflictEndsWithTheMove(t *testing.T) {
	d := bareDriver(t, func() (rules.PeerStatus, error) { return rules.PeerStatus{}, rpc.ErrUnreachable })
	own := d.cfg.Own.Advertise.Gossip
	prev := netip.MustParseAddrPort("10.0.0.8:4780")
	is := netip.MustParseAddrPort("10.0.0.9:4780")
	ours, theirs := gossip.Conflict{ID: d.state.ID, Have: own, Other: prev}, gossip.Conflict{ID: "b", Have: prev, Other: is}
	answers := func(id string) *addrState { return &addrState{result: &probeResult{status: &rules.PeerStatus{ID: id}}} }
	for name, tt := range map[string]struct {
		c     gossip.Conflict
		peer  gossip.Peer
		asked *addrState // at the old address
		shown bool
	}{
		"it is still alive at the first address": {c: theirs, peer: gossip.Peer{ID: "b", Alive: true, Gossip: prev}, shown: true},
		"it is dead there":                       {c: theirs, peer: gossip.Peer{ID: "b", Gossip: prev}},
		"gossip has followed it":                 {c: theirs, peer: gossip.Peer{ID: "b", Alive: true, Gossip: is}},
		"our twin answers":                       {c: ours, asked: answers(d.state.ID), shown: true},
		"nobody answers at our old address":      {c: ours, asked: &addrState{failures: 1}},
		"another node has our old address":       {c: ours, asked: answers("b")},
	} {
		tt.c.Seen = time.Now()
		d.cfg.Gossip, d.addrs[netip.AddrPortFrom(prev.Addr(), 4781)] = &conflicting{all: []gossip.Conflict{tt.c}, peers: []gossip.Peer{tt.peer}}, tt.asked
		if got := d.conflictProblems(); (len(got) > 0) != tt.shown {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// conflicting is gossip that has seen only conflicts.
type conflicting struct {
	Finder
	all   []gossip.Conflict
	peers []gossip.Peer
}

func (g *conflicting) Peers() []gossip.Peer { return g.peers }

func (g *conflicting) Conflicts() []gossip.Conflict { return g.all }

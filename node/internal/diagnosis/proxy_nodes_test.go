package diagnosis

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/problem"
)

// A proxy node's quorum error omits problems that do not concern it.
func TestMissingOnProxyNode(t *testing.T) {
	at := netip.MustParseAddrPort("10.0.0.2:4781")
	d := &bootstrap.DriverStatus{Problems: []problem.Problem{{Code: "copy-taken", What: "this node has no member"}},
		Nodes: []bootstrap.NodeStatus{{ID: "b", Name: "n2", Founder: rules.Founder{RPC: at}}}}
	for want, g := range map[string]ProxyFacts{
		"this node forwards requests to n2":            {Active: true, Upstream: at},
		"this node is not connected to any member yet": {Active: true},
		"this node is not connected to any member, so": {Active: true, Since: time.Now().Add(-time.Minute)},
	} {
		if got := (Facts{Phase: Waiting, Now: time.Now(), Driver: d, Proxy: g}).DescribeMissing(); !strings.HasPrefix(got, want) {
			t.Errorf("it reports %q, want %q", got, want)
		}
	}
}

// A removed voter that has become a proxy node is Running, not Forming.
func TestPhaseOfProxyNode(t *testing.T) {
	founder := &bootstrap.DriverStatus{Plan: rules.Join, State: rules.State{Pledge: &rules.Roster{}}}
	if p := PhaseOf(founder, true); p != Running {
		t.Errorf("a founder that is served is %s", p)
	}
	if p := PhaseOf(founder, false); p != Forming {
		t.Errorf("a founder that nobody serves is %s", p)
	}
	founder.State.TargetCluster = rules.Hash{1}
	if p := PhaseOf(founder, false); p != Waiting {
		t.Errorf("a founder that has left is %s", p)
	}
}

// A proxy node does not ask most members, so gossip decides whether they are unreachable.
func TestUnreachableOnProxyNode(t *testing.T) {
	for name, tt := range map[string]struct {
		n    bootstrap.NodeStatus
		want bool
	}{
		"alive":        {bootstrap.NodeStatus{Unprobed: true, Gossip: true, GossipSince: time.Now()}, false},
		"not seen yet": {bootstrap.NodeStatus{Unprobed: true}, false},
		"dead":         {bootstrap.NodeStatus{Unprobed: true, GossipSince: time.Now()}, true},
	} {
		var m Member
		m.fillFrom(tt.n)
		if m.Silent != tt.want {
			t.Errorf("%s: Silent is %v", name, m.Silent)
		}
	}
}

func TestAdvertiseUnreachable(t *testing.T) {
	now := time.Now()
	for name, tt := range map[string]struct {
		since, polled time.Time
		want          bool
	}{
		"the advertised address works": {polled: now},
		"one slow response":            {since: now.Add(-9 * time.Second), polled: now.Add(-10 * time.Second)},
		"two polls":                    {since: now.Add(-9 * time.Second), polled: now, want: true},
	} {
		a := &rules.PeerStatus{RunningID: 1, Other: netip.MustParseAddrPort("192.168.1.1:4781"), FallbackSince: tt.since}
		a.Advertise.RPC = netip.MustParseAddrPort("10.60.0.1:4781")
		d := &bootstrap.DriverStatus{ProbedAt: tt.polled, Leader: 1, Nodes: []bootstrap.NodeStatus{{Name: "box2"}, {Name: "box1", Status: a}}}
		ps := Facts{Now: now, Driver: d, Proxy: ProxyFacts{Active: true, Upstream: a.Advertise.RPC}}.proxyNodeProblems()
		const what = "box1 does not respond at 10.60.0.1, which it advertises, so this node uses 192.168.1.1"
		if (len(ps) > 0) != tt.want || (tt.want && (ps[0].What != what || !problem.Is(ps[0].Code, problem.Advisory))) {
			t.Errorf("%s: %v", name, ps)
		}
	}
}

func TestProxyNodeMissing(t *testing.T) {
	served := gossip.Peer{ID: "e", Name: "box5", Phase: bootstrap.PhaseProxy, Alive: true}
	modified := func(change func(*gossip.Peer)) []gossip.Peer {
		p := served
		change(&p)
		return []gossip.Peer{p}
	}
	for name, tt := range map[string]struct {
		peers  []gossip.Peer
		after  time.Duration
		missed bool
	}{
		"runs":                   {modified(func(*gossip.Peer) {}), time.Minute, false},
		"restarts":               {modified(func(p *gossip.Peer) { p.Alive = false }), time.Second, false},
		"died":                   {modified(func(p *gossip.Peer) { p.Alive = false }), time.Minute, true},
		"died long ago":          {modified(func(p *gossip.Peer) { p.Alive = false }), 2 * missingProxyTTL, false},
		"was stopped":            {modified(func(p *gossip.Peer) { p.Alive, p.Goodbye = false, true }), time.Minute, false},
		"has left":               {modified(func(p *gossip.Peer) { p.Phase = "left" }), time.Minute, false},
		"was reset":              {modified(func(p *gossip.Peer) { p.ID = "f" }), time.Minute, false},
		"the members have moved": {nil, time.Minute, true},
	} {
		var s ProxyTracker
		now := time.Now()
		s.Observe("a", "box1", []gossip.Peer{served}, now)
		s.Observe("a", "box1", tt.peers, now.Add(tt.after))
		if ps := s.Problems(now.Add(tt.after)); (len(ps) == 1 && strings.Contains(ps[0].What, "box5")) != tt.missed {
			t.Errorf("%s: %v", name, ps)
		}
	}
}

// After a reset, gossip may still show the machine's former node for a moment.
func TestProxyNodeDoesNotMissItself(t *testing.T) {
	var former gossip.Peer
	former.ID = "old"
	former.Name = "box5"
	former.Phase = bootstrap.PhaseProxy
	former.Alive = true
	var s ProxyTracker
	now := time.Now()
	s.Observe("new", "box5", []gossip.Peer{former}, now)
	s.Observe("new", "box5", nil, now.Add(time.Minute))
	if ps := s.Problems(now.Add(time.Minute)); len(ps) > 0 {
		t.Error(ps)
	}
}

package node

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
)

// The error of a call that found no majority does not name what is no fault of a node that is served.
func TestMissingOnGuest(t *testing.T) {
	at := netip.MustParseAddrPort("10.0.0.2:4781")
	d := &bootstrap.DriverStatus{Problems: []Problem{{Code: "copy-taken", What: "this node has no member"}},
		Nodes: []bootstrap.NodeStatus{{ID: "b", Name: "n2", Founder: bootstrap.Founder{RPC: at}}}}
	for want, g := range map[string]guestFacts{
		"the member of n2":               {is: true, by: at},
		"no member serves this node yet": {is: true},
		"no member serves this node, so": {is: true, since: time.Now().Add(-time.Minute)},
	} {
		if got := (facts{phase: Waiting, now: time.Now(), driver: d, guest: g}).missing(); !strings.HasPrefix(got, want) {
			t.Errorf("it says %q, want %q", got, want)
		}
	}
}

// A voter that was removed and is served runs: it forms no cluster any more.
func TestPhaseOfServed(t *testing.T) {
	founder := &bootstrap.DriverStatus{Plan: bootstrap.Join, State: bootstrap.State{Pledge: &bootstrap.Roster{}}}
	if p := phaseOf(founder, true); p != Running {
		t.Errorf("a founder that is served is %s", p)
	}
	if p := phaseOf(founder, false); p != Forming {
		t.Errorf("a founder that nobody serves is %s", p)
	}
}

// A guest does not ask most members, so gossip decides whether they are silent.
func TestSilentOnGuest(t *testing.T) {
	for name, tt := range map[string]struct {
		n    bootstrap.NodeStatus
		want bool
	}{
		"alive":        {bootstrap.NodeStatus{Unasked: true, Gossip: true, GossipSince: time.Now()}, false},
		"not seen yet": {bootstrap.NodeStatus{Unasked: true}, false},
		"dead":         {bootstrap.NodeStatus{Unasked: true, GossipSince: time.Now()}, true},
	} {
		var m MemberStatus
		if m.meet(tt.n); m.Silent != tt.want {
			t.Errorf("%s: Silent is %v", name, m.Silent)
		}
	}
}

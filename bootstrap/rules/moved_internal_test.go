package rules

import (
	"net/netip"
	"testing"
	"time"
)

// A voter that left the join list by getting another address says so.
func TestOffList(t *testing.T) {
	at := netip.MustParseAddrPort
	id := NewState().ID
	roster := NewRoster("acme", Hash{}, 1, Founder{ID: id, Gossip: at("10.0.0.1:4780"), PeerURL: "https://10.0.0.1:4782"})
	for _, tt := range []struct {
		name  string
		own   string
		s     State
		role  []ListEntry
		first Seed
		want  bool
	}{
		{"moved", "10.0.0.9:4780", State{ID: id, Pledge: &roster}, []ListEntry{{Node: id}}, Seed{}, true},
		{"moved, and another one has its address", "10.0.0.9:4780", State{ID: id, Pledge: &roster}, []ListEntry{{Node: id}}, Seed{Responder: "x"}, false},
		{"on the list", "10.0.0.1:4780", State{ID: id, Pledge: &roster}, []ListEntry{{Node: id}}, Seed{}, false},
		{"came in the place of a lost one", "10.0.0.9:4780", State{ID: id}, []ListEntry{{Node: id}}, Seed{UnchangedFor: time.Hour}, true},
		{"another one restarts", "10.0.0.9:4780", State{ID: id}, []ListEntry{{Node: id}}, Seed{UnchangedFor: time.Second}, false},
		{"keeps a copy", "10.0.0.9:4780", State{ID: id}, []ListEntry{{Node: id, Learner: true}}, Seed{UnchangedFor: time.Hour}, false},
		{"waits", "10.0.0.9:4780", State{ID: id}, nil, Seed{UnchangedFor: time.Hour}, false},
	} {
		tt.first.Addr = at("10.0.0.1:4780")
		v := View{Seeds: []Seed{tt.first, {Addr: at("10.0.0.2:4780"), Responder: "y"}}}
		v.Own.Advertise.Gossip = at(tt.own)
		if p, ok := OffList(tt.s, v, tt.role); ok != tt.want || (ok && p.Code != "join-outdated") {
			t.Errorf("%s: %v", tt.name, p)
		}
	}
}

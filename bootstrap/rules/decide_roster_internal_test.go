package rules

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
)

// Of two nodes that advertise one address, neither may found a cluster, in whatever order the nodes have answered.
func TestCandidatesWithOneAddress(t *testing.T) {
	const nodes = 5
	for first := range nodes {
		for second := range first {
			var founders []Founder
			var want []string
			for i := range nodes {
				at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}), 4780)
				founders = append(founders, Founder{ID: fmt.Sprint(i), Gossip: at, RPC: at, PeerURL: at.String()})
				if i != first && i != second {
					want = append(want, founders[i].ID)
				}
			}
			founders[second].PeerURL = founders[first].PeerURL
			d := decision{state: &State{ID: founders[0].ID}, view: &View{}}
			d.view.Advertise = founders[0]
			for _, f := range founders[1:] {
				d.view.Nodes = append(d.view.Nodes, Observation{ID: f.ID, Fresh: true, Stable: true, Status: &PeerStatus{ID: f.ID, Advertise: f}})
			}
			var got []string
			for _, c := range d.candidates() {
				got = append(got, c.ID)
			}
			if !slices.Equal(got, want) {
				t.Errorf("%d and %d share an address: the candidates are %v, want %v", first, second, got, want)
			}
		}
	}
}

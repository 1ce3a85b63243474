package rules_test

import (
	"net/netip"
	"testing"

	"github.com/quorate/quorate/bootstrap/rules"
)

// Two nodes with one name are no majority of three, whatever DNS says.
func TestEntryCountsOnce(t *testing.T) {
	own := func(n byte) rules.Own {
		return rules.Own{Cluster: "acme", Voters: 2, Join: []string{"a:4780", "b:4780", "c:4780"}, ClaimedName: "a:4780", Advertise: founder(nodeID(n), hostOf(n))}
	}
	a, d := own('a'), own('d')
	for name, tt := range map[string]struct {
		at      []netip.AddrPort
		pending bool
		holder  string
	}{
		"DNS has no address": {},
		"DNS has both":       {at: []netip.AddrPort{a.Advertise.Gossip, d.Advertise.Gossip}},
		"DNS has one":        {at: []netip.AddrPort{d.Advertise.Gossip}, holder: nodeID('d')},
		"DNS is yet to say":  {at: []netip.AddrPort{d.Advertise.Gossip}, pending: true},
	} {
		s, twin := rules.State{ID: nodeID('a')}, rules.NewPeerStatus(rules.State{ID: nodeID('d')}, d)
		v := rules.View{Own: a, Seeds: []rules.Seed{{Name: "a:4780", Addrs: tt.at, Pending: tt.pending}, {Name: "b:4780"}, {Name: "c:4780"}},
			Nodes: []rules.Observation{{ID: twin.ID, Status: &twin, Fresh: true, Stable: true}}}
		if got := rules.Holder(s, v, v.Seeds[0]); got != tt.holder {
			t.Errorf("%s: the name counts for %q, want %q", name, got, tt.holder)
		}
		if p := rules.Decide(s, v); p.Kind != rules.Wait {
			t.Errorf("%s: %s", name, p.Kind)
		}
	}
}

func TestRespell(t *testing.T) {
	for url, want := range map[string]string{
		"https://10.0.0.2:4782":  "https://[::ffff:10.0.0.2]:4782",
		"https://[fd00::2]:4782": "https://[fd00:0000:0000:0000:0000:0000:0000:0002]:4782",
	} {
		if got := rules.Respell(url); got != want || !rules.SameURL(url, got) || !rules.SameURL(got, url) {
			t.Errorf("%s is spelled %s, want %s", url, got, want)
		}
		if rules.SameURL(want, "https://10.0.0.3:4782") {
			t.Errorf("%s is taken for another address", want)
		}
	}
}
